package helmchart

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/internal/lib/loopbackcert"
)

// serveProxy serves the API on a loopback port for as long as use runs. use receives
// the only credentials for that port, as a kubeconfig.
func (c *Controller) serveProxy(ctx context.Context, g *guard, use func(kubeconfig []byte) error) error {
	target, _, err := rest.DefaultServerUrlFor(c.cfg.API)
	if err != nil {
		return err
	}

	listener, err := listenForHelm(ctx)
	if err != nil {
		return err
	}

	token := rand.Text()
	server := &http.Server{
		Handler:           proxyHandler(target, g, token),
		TLSConfig:         listener.config,
		ReadHeaderTimeout: time.Minute,
		ErrorLog:          slog.NewLogLogger(c.cfg.Log.Handler(), slog.LevelDebug),
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer server.Close()                                         //nolint:errcheck // Helm has exited
	serving.Go(func() { _ = server.ServeTLS(listener, "", "") }) // Helm's request reports a failure

	const name = "holdfast"
	kubeconfig, err := clientcmd.Write(clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{name: {Server: "https://" + listener.Addr().String(), CertificateAuthorityData: listener.certificate}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{name: {Token: token}},
		Contexts:       map[string]*clientcmdapi.Context{name: {Cluster: name, AuthInfo: name}},
		CurrentContext: name,
	})
	if err != nil {
		return err
	}
	return use(kubeconfig)
}

// A helmListener is a loopback port, with the certificate by which Helm recognizes the server on that port.
type helmListener struct {
	net.Listener
	config      *tls.Config
	certificate []byte // in PEM format
}

// listenForHelm returns a listener with a new certificate, which is also valid for names.
func listenForHelm(ctx context.Context, names ...string) (*helmListener, error) {
	pair, err := loopbackcert.New(names...)
	if err != nil {
		return nil, fmt.Errorf("create a certificate for Helm: %w", err)
	}
	config, err := pair.ServerConfig()
	if err != nil {
		return nil, fmt.Errorf("load the certificate for Helm: %w", err)
	}

	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for Helm: %w", err)
	}
	return &helmListener{listener, config, pair.Cert}, nil
}

// proxyHandler forwards the requests that have the token to target.
func proxyHandler(target *url.URL, transport http.RoundTripper, token string) http.Handler {
	forward := &httputil.ReverseProxy{
		Transport:     transport,
		FlushInterval: -1, // for watches
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Header.Del("Accept-Encoding") // the guard reads the responses
			r.Out.Header.Del("Authorization")   // the transport adds its own
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if subtle.ConstantTimeCompare([]byte(req.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			http.Error(w, "Unauthorized", http.StatusUnauthorized)
			return
		}
		forward.ServeHTTP(w, req)
	})
}
