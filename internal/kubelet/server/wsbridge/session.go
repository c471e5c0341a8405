package wsbridge

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/url"
)

// A Session is a session on the runtime's streaming server.
type Session struct {
	URL *url.URL
	// CA has the PEM certificates that verify the server if URL has the scheme https. Default: the host's CAs.
	CA []byte
}

// Transport returns the transport that verifies the server with s.CA, or nil for the default.
func (s Session) Transport() http.RoundTripper {
	if s.CA == nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.CA) // Without a certificate, the handshake fails.
	return &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
}
