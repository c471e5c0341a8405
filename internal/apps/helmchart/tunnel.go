package helmchart

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const dialTimeout = 30 * time.Second

// withLocalNames calls download. Helm uses the host's resolvers, so if the chart's source is a name that
// only the node knows, the Helm commands in download connect through a tunnel.
func (o *operation) withLocalNames(ctx context.Context, download func() error) error {
	source, err := url.Parse(cmp.Or(o.chart.spec.reference(), o.chart.spec.repository()))
	if err != nil || len(o.lookup(ctx, source.Hostname())) == 0 {
		return download()
	}
	return serveTunnel(ctx, source.Hostname(), o.lookup, o.cfg.Log, func(t *tunnel) error {
		if err := os.MkdirAll(o.tunnelCertDir(), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(o.tunnelCertDir(), "tunnel.pem"), t.certificate, 0o600); err != nil {
			return err
		}
		o.tunnel = t
		defer func() { o.tunnel = nil }()
		return download()
	})
}

// systemCertDirs is Go's default for SSL_CERT_DIR on Linux.
const systemCertDirs = "/etc/ssl/certs:/etc/pki/tls/certs"

func (w *workspace) tunnelCertDir() string { return filepath.Join(w.dir, "tunnel-certs") }

// tunnelEnvironment returns the variables that make Helm use the tunnel, and trust it in addition to the host's CAs.
func (w *workspace) tunnelEnvironment() []string {
	return []string{
		"HTTP_PROXY=" + w.tunnel.url, "HTTPS_PROXY=" + w.tunnel.url,
		"SSL_CERT_DIR=" + w.tunnelCertDir() + ":" + cmp.Or(os.Getenv("SSL_CERT_DIR"), systemCertDirs),
	}
}

// A tunnel is an HTTP proxy that resolves names with lookup first, and then with the host's resolvers.
// TLS passes through it, so Helm still verifies the server's name. Helm cannot use a proxy on a Unix socket,
// so the tunnel authenticates itself with TLS of its own.
type tunnel struct {
	// url has the only credentials for the tunnel's port, and certificate verifies that port.
	url         string
	certificate []byte

	lookup        LocalLookup
	authorization string
	// plain forwards the requests that do not use TLS.
	plain *httputil.ReverseProxy
}

// serveTunnel serves a tunnel on a loopback port for as long as use runs. sourceHost is the host of the chart's source.
func serveTunnel(ctx context.Context, sourceHost string, lookup LocalLookup, log *slog.Logger, use func(*tunnel) error) error {
	// If an index points to a registry, Helm expects the source's name in every certificate, also in a proxy's.
	listener, err := listenForHelm(ctx, sourceHost)
	if err != nil {
		return err
	}

	credentials := "helm:" + rand.Text()
	errorLog := slog.NewLogLogger(log.Handler(), slog.LevelDebug)
	t := &tunnel{
		url: "https://" + credentials + "@" + listener.Addr().String(), certificate: listener.certificate,
		lookup: lookup, authorization: "Basic " + base64.StdEncoding.EncodeToString([]byte(credentials)),
	}
	t.plain = &httputil.ReverseProxy{
		Rewrite:      func(*httputil.ProxyRequest) {}, // a request to a proxy already has the whole URL
		Transport:    &http.Transport{DialContext: t.dial, DisableKeepAlives: true, DisableCompression: true},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) { badGateway(w, err) },
		ErrorLog:     errorLog,
	}

	// Closing the server leaves hijacked connections open; cancelling their context closes them.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	server := &http.Server{
		Handler:           t,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: time.Minute,
		ErrorLog:          errorLog,
	}
	withoutHTTP2 := tls.NewListener(listener, listener.config) // Only a connection of HTTP/1 can be hijacked.
	var serving sync.WaitGroup
	defer serving.Wait()
	defer server.Close()                                  //nolint:errcheck // Helm has exited
	serving.Go(func() { _ = server.Serve(withoutHTTP2) }) // Helm's request reports a failure
	return use(t)
}

func (t *tunnel) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	switch {
	case subtle.ConstantTimeCompare([]byte(req.Header.Get("Proxy-Authorization")), []byte(t.authorization)) != 1:
		w.WriteHeader(http.StatusProxyAuthRequired)
	case req.Method == http.MethodConnect:
		t.connect(w, req)
	default:
		t.plain.ServeHTTP(w, req)
	}
}

// connect copies bytes in both directions until either side closes its connection.
func (t *tunnel) connect(w http.ResponseWriter, req *http.Request) {
	server, err := t.dial(req.Context(), "tcp", req.Host)
	if err != nil {
		badGateway(w, err)
		return
	}
	defer server.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	if _, err := io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n"); err != nil {
		return
	}

	ctx, cancel := context.WithCancel(req.Context())
	defer cancel()
	var copying sync.WaitGroup
	relay := func(to io.Writer, from io.Reader) {
		defer cancel()
		_, _ = io.Copy(to, from) // Helm reports a broken connection
	}
	copying.Go(func() { relay(server, buffered) })
	copying.Go(func() { relay(client, server) })
	<-ctx.Done()
	_ = client.Close() // closing ends the other copy
	_ = server.Close()
	copying.Wait()
}

func (t *tunnel) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}

	dialer := net.Dialer{Timeout: dialTimeout}
	addresses := t.lookup(ctx, host)
	if len(addresses) == 0 {
		return dialer.DialContext(ctx, network, address)
	}

	for _, addr := range addresses {
		var conn net.Conn
		conn, err = dialer.DialContext(ctx, network, net.JoinHostPort(addr.String(), port))
		if err == nil {
			return conn, nil
		}
	}
	return nil, err
}

// badGateway puts the cause into the status line, which is the only part of the response that Helm quotes.
func badGateway(w http.ResponseWriter, cause error) {
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	_, _ = fmt.Fprintf(client, "HTTP/1.1 502 %q\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", cause.Error())
}
