package certmanager

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
)

// transport sends each request with the current certificate, and blocks requests until there is
// one. After a rotation, new requests use new connections. Requests in flight, such as watches,
// finish on the old connections, which then close; a rotation interrupts nothing.
//
// It is safe for concurrent use.
type transport struct {
	manager *manager
	stopped <-chan struct{} // closed when no further certificate will be issued
	base    *tls.Config
	config  *rest.Config

	mu   sync.Mutex       // guards the fields below
	cert *tls.Certificate // the certificate that http presents
	http *http.Transport
}

func newTransport(m *manager, stopped <-chan struct{}, config *rest.Config) (*transport, error) {
	base, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, fmt.Errorf("TLS with the cluster's API: %w", err)
	}
	if base == nil {
		base = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	return &transport{manager: m, stopped: stopped, base: base, config: config}, nil
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-t.manager.available:
	default:
		if err := t.wait(r); err != nil {
			if r.Body != nil {
				_ = r.Body.Close() // RoundTrip must close the body even on error
			}
			return nil, err
		}
	}
	return t.current().RoundTrip(r)
}

// wait waits for the first certificate.
func (t *transport) wait(r *http.Request) error {
	select {
	case <-t.manager.available:
		return nil
	case <-r.Context().Done():
		return fmt.Errorf("%w: %w", t.manager.state(), r.Context().Err())
	case <-t.stopped:
		return t.manager.state()
	}
}

// current returns the transport of the current certificate.
func (t *transport) current() *http.Transport {
	cert := t.manager.get()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.http != nil && t.cert == cert {
		return t.http
	}
	if t.http != nil {
		t.http.CloseIdleConnections()
	}

	config := t.base.Clone()
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	proxy := t.config.Proxy
	if proxy == nil {
		proxy = http.ProxyFromEnvironment
	}

	dial := t.config.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext
	}
	t.cert = cert
	t.http = utilnet.SetTransportDefaults(&http.Transport{
		Proxy:               proxy,
		DialContext:         dial,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: 25,
		DisableCompression:  t.config.DisableCompression,
	})
	return t.http
}

// CloseIdleConnections closes the current transport's idle connections.
func (t *transport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.http != nil {
		t.http.CloseIdleConnections()
	}
}
