package standalone

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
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
		log := log.With("component", componentKubelet, "file", file)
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

// certificate returns the serving certificate. The embedded API connects over a unix socket and
// always gets the node's own.
func (k *kubeletTLS) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if k.files != nil && hello.Conn.LocalAddr().Network() != "unix" {
		if pair := k.files.Certificate(); pair != nil {
			return pair, nil
		}
	}
	return k.own.TLS(), nil
}

// clientCAs returns the CAs that client certificates are verified against.
func (k *kubeletTLS) clientCAs() *x509.CertPool {
	if k.clients != nil {
		return k.clients.CertPool()
	}
	return k.ownClients
}

// listenForAPI opens the unix socket over which the embedded API reaches the kubelet when other
// clients are served a certificate that the API does not trust.
func (n *node) listenForAPI(ctx context.Context) (net.Listener, error) {
	socket := n.in.Run("kubelet.sock")
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) { // left by a killed process
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("listen on the kubelet API's socket: %w", err)
	}
	if err := os.Chmod(socket, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// dialKubelet is the embedded API's dialer for kubelets.
func (n *node) dialKubelet(ctx context.Context, network, address string) (net.Conn, error) {
	if n.kubeletTLS.files != nil && address == netip.AddrPortFrom(n.address, uint16(n.kubeletPort())).String() {
		network, address = "unix", n.in.Run("kubelet.sock")
	}
	dialer := net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second} // as upstream's
	return dialer.DialContext(ctx, network, address)
}

// problems reports the configured files that could not be loaded.
func (k *kubeletTLS) problems() []control.Problem {
	var problems []control.Problem
	if k.files != nil {
		if err := k.files.Err(); err != nil {
			problems = append(problems, control.Problem{Field: "kubelet.tlsCertFile", Message: err.Error(), Hint: "the previous certificate is used until the file is valid"})
		}
	}
	if k.clients != nil {
		if err := k.clients.Err(); err != nil {
			problems = append(problems, control.Problem{Field: "kubelet.authentication.x509.clientCAFile", Message: err.Error(), Hint: "the previous CAs are used until the file is valid"})
		}
	}
	return problems
}
