package rules

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A certificate is a warning in the last fifth of its life, but for at most expiryNotice. Automatic renewals
// begin earlier, when a third is left.
const (
	expiryNotice   = 14 * 24 * time.Hour
	expiryFraction = 5
)

// A TLSSecret is a Secret that an Ingress names for TLS.
type TLSSecret struct {
	Missing bool
	Chain   []byte // the value of tls.crt
}

// tlsProblems reports the certificates of Ingresses that are missing or expire. It omits a Secret whose
// Certificate of cert-manager has one of causes.
func (e *evaluation) tlsProblems(causes []health.Problem) []health.Problem {
	failing := affected(causes)
	// Any number of entries can name one Secret, so each is parsed only once.
	leaves := map[health.Object]*x509.Certificate{}
	for name, secret := range e.TLSSecrets {
		if chain, err := cert.ParseCertsPEM(secret.Chain); err == nil {
			leaves[name] = chain[0]
		}
	}

	var problems []health.Problem
	for _, ingress := range e.Ingresses {
		for i, tls := range ingress.Spec.TLS {
			name := health.Object{Kind: "Secret", Namespace: ingress.Namespace, Name: tls.SecretName}
			secret, known := e.TLSSecrets[name]
			issuer := slices.IndexFunc(e.Resources, func(r customstatus.Resource) bool { return r.Secret == name })
			if !known || issuer >= 0 && (secret.Missing || failing.Has(e.Resources[issuer].Object)) {
				continue
			}
			p := health.Problem{
				Code: health.IngressCertificateMissing, Severity: health.Warning, Object: workloads.Ref("Ingress", ingress),
				Field: fmt.Sprintf("spec.tls[%d].secretName", i), Hint: "store a current certificate and its key in that Secret, as tls.crt and tls.key",
			}
			switch leaf := leaves[name]; {
			case leaf != nil:
				left := leaf.NotAfter.Sub(e.Now)
				if left > min(expiryNotice, leaf.NotAfter.Sub(leaf.NotBefore)/expiryFraction) {
					continue
				}
				p.Code = health.IngressCertificateExpiring
				p.Message = fmt.Sprintf("the certificate in Secret %s expires in %s", name.Name, duration.HumanDuration(left))
				if left <= 0 {
					p.Severity = health.Error
					p.Message = fmt.Sprintf("the certificate in Secret %s expired on %s", name.Name, leaf.NotAfter.Format(time.DateOnly))
				}
			case e.Now.Sub(ingress.CreationTimestamp.Time) <= grace:
				continue // The certificate may be on its way.
			case secret.Missing:
				p.Message = "its namespace has no Secret named " + name.Name
			default:
				p.Message = "Secret " + name.Name + " has no PEM certificate in tls.crt"
			}
			problems = append(problems, p)
		}
	}
	return problems
}
