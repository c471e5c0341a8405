package serving

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// kubeletTLS provides the serving certificate and client CAs of the kubelet API.
type kubeletTLS struct {
	own     *pki.Leaf
	files   *certfile.Pair // nil unless a certificate file is configured
	clients *certfile.Pool // nil unless a client CA file is configured

	ownClients *x509.CertPool
}

// newKubeletTLS combines the configured files with the node's own certificate and CA.
func newKubeletTLS(s nodeconfig.TLSSettings, own *pki.Leaf, caCert []byte, log *slog.Logger) *kubeletTLS {
	k := &kubeletTLS{own: own, ownClients: x509.NewCertPool()}
	k.ownClients.AppendCertsFromPEM(caCert)
	reported := func(file string) func(error) {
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
		k.files = certfile.NewPair(s.TLSCertFile, s.TLSPrivateKeyFile, reported(s.TLSCertFile))
	}
	if file := s.Authentication.X509.ClientCAFile; file != "" {
		k.clients = certfile.NewPool(file, caCert, reported(file))
	}
	return k
}

// Certificate returns the serving certificate. The embedded API connects over a unix socket and
// always gets the node's own.
func (k *kubeletTLS) Certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if k.files != nil && hello.Conn.LocalAddr().Network() != "unix" {
		if pair := k.files.Certificate(); pair != nil {
			return pair, nil
		}
	}
	return k.own.TLS(), nil
}

// ClientCAs returns the CAs that client certificates are verified against.
func (k *kubeletTLS) ClientCAs() *x509.CertPool {
	if k.clients != nil {
		return k.clients.CertPool()
	}
	return k.ownClients
}

// Problems reports the configured files that could not be loaded.
func (k *kubeletTLS) Problems() []health.Problem {
	var problems []health.Problem
	if k.files != nil {
		if err := k.files.Err(); err != nil {
			problems = append(problems, health.Problem{
				Code:     health.CertificateInvalid,
				Severity: health.Error,
				Field:    "kubelet.tlsCertFile",
				Message:  err.Error(),
				Hint:     "the previous certificate is used until the file is valid",
			})
		}
	}
	if k.clients != nil {
		if err := k.clients.Err(); err != nil {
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
