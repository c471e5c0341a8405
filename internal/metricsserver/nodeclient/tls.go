package nodeclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// bundleCheckPeriod is the minimum interval between checks of the CA file.
const bundleCheckPeriod = time.Second

// A verifier establishes TLS connections and verifies kubelets' certificates.
type verifier struct {
	base     *tls.Config
	insecure bool
	pins     pinDir
	bundle   *certfile.Pool // nil if the CA is not in a file

	mu      sync.Mutex     // guards the fields below
	roots   *x509.CertPool // nil means the system's
	checked time.Time      // when roots was last read from bundle
}

func newVerifier(cfg *Config) (*verifier, error) {
	base, err := rest.TLSConfigFor(cfg.REST)
	if err != nil {
		return nil, fmt.Errorf("load the TLS settings for kubelets: %w", err)
	}
	base = cmp.Or(base, &tls.Config{})
	// As upstream, a kubeconfig's insecure-skip-tls-verify extends to kubelets, unless a flag says how to verify them.
	inheritsInsecure := cfg.REST.Insecure && cfg.CAFile == "" && cfg.PinDir == ""
	v := &verifier{
		// handshake verifies the certificate, by rules that crypto/tls cannot express.
		base:     &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12, GetClientCertificate: base.GetClientCertificate},
		insecure: cfg.InsecureTLS || inheritsInsecure,
		pins:     pinDir(cfg.PinDir),
		roots:    base.RootCAs,
	}
	report := func(file string) func(error) {
		return func(err error) {
			if err != nil {
				cfg.Log.Warn("cannot load a certificate file for kubelets", "file", file, "err", err)
			}
		}
	}
	caFile := cfg.CAFile
	if caFile == "" && len(cfg.REST.CAData) == 0 {
		caFile = cfg.REST.CAFile
	}
	if caFile != "" && !v.insecure {
		v.bundle = certfile.NewPool(caFile, nil, report(caFile))
		if err := v.bundle.Err(); err != nil {
			return nil, fmt.Errorf("load the CA of kubelets: %w", err)
		}
	}

	if cfg.CertFile != "" {
		pair := certfile.NewPair(cfg.CertFile, cfg.KeyFile, report(cfg.CertFile))
		if err := pair.Err(); err != nil {
			return nil, fmt.Errorf("load the client certificate for kubelets: %w", err)
		}
		v.base.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair.Certificate(), nil }
	}

	if cfg.PinDir != "" {
		if err := os.MkdirAll(cfg.PinDir, 0o700); err != nil {
			return nil, fmt.Errorf("create the directory for pins: %w", err)
		}
	}
	return v, nil
}

func (v *verifier) currentRoots() *x509.CertPool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.bundle != nil && time.Since(v.checked) >= bundleCheckPeriod {
		v.roots = v.bundle.CertPool()
		v.checked = time.Now()
	}
	return v.roots
}

// outdated reports whether the CA bundle has changed since c was verified. v may be nil.
func (v *verifier) outdated(c *conn) bool { return v != nil && c.roots != v.currentRoots() }

// handshake establishes TLS on c.
func (v *verifier) handshake(ctx context.Context, c *conn, t *store.Target) error {
	host, _, err := net.SplitHostPort(c.address)
	if err != nil {
		return err
	}
	c.roots = v.currentRoots()
	config := v.base.Clone()
	config.ServerName = host
	if get := config.GetClientCertificate; get != nil {
		config.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			c.certificateRequested = true
			return get(request)
		}
	}
	if !v.insecure {
		config.VerifyConnection = func(state tls.ConnectionState) (err error) {
			c.trust, err = verifyChain(state.PeerCertificates, c.roots, host, t)
			if err != nil && v.pins != "" {
				c.trust = v1alpha1.ByPin
				err = v.pins.check(t, state.PeerCertificates[0])
			}
			return err
		}
	}

	stream := tls.Client(&recordConn{Conn: c.socket}, config)
	if err := stream.HandshakeContext(ctx); err != nil {
		if ctx.Err() != nil || reasonOf(err) != "" {
			return err
		}
		return failure(v1alpha1.HandshakeFailed, "%v", err)
	}

	c.stream = stream
	if v.insecure || v.pins == "" {
		return nil
	}
	// Only a completed handshake proves that the kubelet has the private key. CA-signed keys are pinned too.
	// Otherwise an impostor's key could later pass as the first use.
	return v.pins.record(t, stream.ConnectionState().PeerCertificates[0])
}

// verifyChain accepts a certificate that a known CA has signed for the host that was
// dialed, or for the node's name or host name.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, host string, t *store.Target) (v1alpha1.Trust, error) {
	leaf := chain[0]
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}

	if _, err := leaf.Verify(options); err != nil {
		if _, invalid := errors.AsType[x509.CertificateInvalidError](err); invalid {
			return "", failure(v1alpha1.CertificateInvalid, "%v", err)
		}
		return "", failure(v1alpha1.UnknownCA, "the certificate is signed by an unknown authority, %q", leaf.Issuer)
	}

	mismatch := leaf.VerifyHostname(host)
	if mismatch == nil {
		return v1alpha1.ByAddress, nil
	}
	if leaf.VerifyHostname(t.Name) == nil {
		return v1alpha1.ByNodeName, nil
	}

	for _, a := range t.Addresses {
		if a.Type == corev1.NodeHostName && leaf.VerifyHostname(a.Address) == nil {
			return v1alpha1.ByNodeName, nil
		}
	}
	return "", failure(v1alpha1.NameMismatch, "%v, nor is it for the node's name", mismatch)
}
