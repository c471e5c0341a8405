package helmchart

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"
)

func TestTunnel(t *testing.T) {
	lookup := func(context.Context, string) []netip.Addr { return []netip.Addr{netip.MustParseAddr("127.0.0.1")} }
	for name, start := range map[string]func(http.Handler) *httptest.Server{"HTTP": httptest.NewServer, "HTTPS": httptest.NewTLSServer} {
		t.Run(name, func(t *testing.T) {
			server := start(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				if req.Header.Get("Proxy-Authorization") != "" {
					t.Error("the server has received the tunnel's credentials")
				}
				w.WriteHeader(http.StatusNoContent)
			}))
			defer server.Close()
			reaches := func(proxy *url.URL, certificate []byte) bool {
				transport := server.Client().Transport.(*http.Transport).Clone()
				transport.Proxy = http.ProxyURL(proxy)
				transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
				transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(certificate)
				if server.TLS != nil {
					transport.TLSClientConfig.RootCAs.AddCert(server.Certificate())
				}
				defer transport.CloseIdleConnections()
				req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, strings.Replace(server.URL, "127.0.0.1", "example.com", 1), http.NoBody)
				if err != nil {
					t.Fatal(err)
				}
				resp, err := transport.RoundTrip(req)
				if err != nil {
					return false
				}
				defer resp.Body.Close()
				return resp.StatusCode == http.StatusNoContent
			}

			err := serveTunnel(t.Context(), "example.com", lookup, slog.New(slog.DiscardHandler), func(tunnel *tunnel) error {
				proxy, err := url.Parse(tunnel.url)
				if err != nil {
					return err
				}
				if reaches(proxy, nil) {
					t.Error("a client uses the tunnel without verifying it")
				}
				if !reaches(proxy, tunnel.certificate) {
					t.Error("the server is not reached by its local name")
				}
				proxy.User = nil
				if reaches(proxy, tunnel.certificate) {
					t.Error("the tunnel admits a client without credentials")
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}
