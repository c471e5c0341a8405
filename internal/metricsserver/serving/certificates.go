package serving

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/client-go/util/cert"
	cliflag "k8s.io/component-base/cli/flag"

	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// Certificates configures the serving certificates. Files are reloaded when they change; while they
// are invalid, the last valid pair is served.
type Certificates struct {
	// CertFile and KeyFile are the default pair. If empty, apiserver.crt and apiserver.key in Dir
	// are used, and are self-signed if missing.
	CertFile, KeyFile string
	// Dir is created if it is missing. If empty, the self-signed pair exists only in memory.
	Dir string
	// SNI lists pairs for specific server names, which may begin with "*.". A pair without names
	// serves the names in its certificate.
	SNI []cliflag.NamedCertKey
}

// A source returns the current certificate.
type source func() *tls.Certificate

func tlsConfig(s Settings, log *slog.Logger) (*tls.Config, error) {
	fallback, err := defaultPair(s, log)
	if err != nil {
		return nil, fmt.Errorf("serving certificate: %w", err)
	}
	named := s.Certificates.SNI
	sources := make([]source, len(named))
	for i, pair := range named {
		sources[i], err = openPair(pair.CertFile, pair.KeyFile, log)
		if err != nil {
			return nil, fmt.Errorf("--tls-sni-cert-key: %w", err)
		}
	}

	config := &tls.Config{}
	if s.TLS != nil {
		config = s.TLS.Clone()
	}
	config.ClientAuth = tls.RequestClientCert // verified per request, against the current CAs
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		name := hello.ServerName
		if address, ok := hello.Conn.LocalAddr().(*net.TCPAddr); ok && name == "" {
			name = address.IP.String()
		}
		_, domain, _ := strings.Cut(name, ".")
		for _, candidate := range []string{name, "*." + domain} {
			if c := byName(named, sources, candidate); c != nil {
				return c, nil
			}
		}
		return fallback(), nil
	}
	return config, nil
}

// byName returns the certificate for a name, or nil. Configured names take precedence over those in
// certificates, as upstream.
func byName(pairs []cliflag.NamedCertKey, sources []source, name string) *tls.Certificate {
	matches := func(other string) bool { return strings.EqualFold(other, name) }
	for i, pair := range pairs {
		if slices.ContainsFunc(pair.Names, matches) {
			return sources[i]()
		}
	}
	for i, pair := range pairs {
		if len(pair.Names) > 0 {
			continue
		}
		c := sources[i]()
		if matches(c.Leaf.Subject.CommonName) || slices.ContainsFunc(c.Leaf.DNSNames, matches) {
			return c
		}
	}
	return nil
}

func openPair(certFile, keyFile string, log *slog.Logger) (source, error) {
	pair := certfile.NewPair(certFile, keyFile, func(err error) {
		if err != nil {
			log.Warn("cannot load the serving certificate", "file", certFile, "err", err)
			return
		}
		log.Info("loaded the serving certificate", "file", certFile)
	})
	if pair.Certificate() == nil {
		return nil, pair.Err()
	}
	return pair.Certificate, nil
}

func defaultPair(s Settings, log *slog.Logger) (source, error) {
	c := s.Certificates
	if c.CertFile != "" {
		return openPair(c.CertFile, c.KeyFile, log)
	}
	certFile := filepath.Join(c.Dir, "apiserver.crt")
	keyFile := filepath.Join(c.Dir, "apiserver.key")
	if _, err := os.Stat(certFile); err == nil && c.Dir != "" {
		return openPair(certFile, keyFile, log)
	}

	addresses := []net.IP{net.IPv4(127, 0, 0, 1)}
	if bound, err := net.ResolveTCPAddr("tcp", s.Address); err == nil && bound.IP.IsGlobalUnicast() {
		addresses = append(addresses, bound.IP)
	}
	certPEM, keyPEM, err := cert.GenerateSelfSignedCertKey("localhost", addresses, nil)
	if err != nil {
		return nil, err
	}
	if c.Dir == "" {
		pair, err := tls.X509KeyPair(certPEM, keyPEM)
		return func() *tls.Certificate { return &pair }, err
	}
	if err := writePair(certFile, keyFile, certPEM, keyPEM); err != nil {
		return nil, fmt.Errorf("%w (name a writable directory with --cert-dir)", err)
	}
	return openPair(certFile, keyFile, log)
}

// writePair writes the certificate last, so that the key exists whenever the certificate does.
func writePair(certFile, keyFile string, certPEM, keyPEM []byte) error {
	if err := os.MkdirAll(filepath.Dir(certFile), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(keyFile, keyPEM, 0o600); err != nil {
		return err
	}
	return atomicfile.Write(certFile, certPEM, 0o644)
}
