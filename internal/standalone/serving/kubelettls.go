package serving

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// kubeletTLS provides the serving certificate and client CAs of the kubelet API.
type kubeletTLS struct {
	// The node's own certificate and CA are the defaults.
	ownCert *pki.Leaf
	ownCAs  *x509.CertPool

	configuredCert *certfile.Pair // nil unless a certificate file is configured
	configuredCAs  *certfile.Pool // nil unless a client CA file is configured
}

// newKubeletTLS combines the configured files with the node's own certificate and CA.
func newKubeletTLS(s nodeconfig.TLSSettings, own *pki.Leaf, caCert []byte, log *slog.Logger) *kubeletTLS {
	k := &kubeletTLS{ownCert: own, ownCAs: x509.NewCertPool()}
	k.ownCAs.AppendCertsFromPEM(caCert)
	logReload := func(file string) func(error) {
		log := log.With("file", file)
		return func(err error) {
			if err != nil {
				log.Warn("cannot reload certificates; keeping the previous ones", "err", err)
				return
			}
			log.Info("reloaded certificates")
		}
	}
	if s.TLSCertFile != "" {
		k.configuredCert = certfile.NewPair(s.TLSCertFile, s.TLSPrivateKeyFile, logReload(s.TLSCertFile))
	}
	if file := s.Authentication.X509.ClientCAFile; file != "" {
		k.configuredCAs = certfile.NewPool(file, caCert, logReload(file))
	}
	return k
}

// Certificate returns the serving certificate. The embedded API connects over a unix socket and
// always gets the node's own.
func (k *kubeletTLS) Certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if k.configuredCert != nil && hello.Conn.LocalAddr().Network() != "unix" {
		if pair := k.configuredCert.Certificate(); pair != nil {
			return pair, nil
		}
	}
	return k.ownCert.TLS(), nil
}

// ClientCAs returns the CAs that client certificates are verified against.
func (k *kubeletTLS) ClientCAs() *x509.CertPool {
	if k.configuredCAs != nil {
		return k.configuredCAs.CertPool()
	}
	return k.ownCAs
}

// Problems reports the configured files that could not be loaded.
func (k *kubeletTLS) Problems() []health.Problem {
	var problems []health.Problem
	if k.configuredCert != nil {
		if err := k.configuredCert.Err(); err != nil {
			problems = append(problems, health.Problem{
				Code:     health.CertificateInvalid,
				Severity: health.Error,
				Field:    "kubelet.tlsCertFile",
				Message:  err.Error(),
				Hint:     "the previous certificate is used until the file is valid",
			})
		}
	}
	if k.configuredCAs != nil {
		if err := k.configuredCAs.Err(); err != nil {
			problems = append(problems, health.Problem{
				Code:     health.CertificateInvalid,
				Severity: health.Error,
				Field:    "kubelet.authentication.x509.clientCAFile",
				Message:  err.Error(),
				Hint:     "the previous CAs are used until the file is valid",
			})
		}
	}
	return problems
}
