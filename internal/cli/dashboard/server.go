// Package dashboard serves a read-only web view of a node or cluster, as one user of its API.
//
// Each view is a function from the cached state of the cluster (cluster.go, metrics.go) and the node's report
// (report.go) to the data of a template. A browser that asks for a view's URL as an event stream gets the
// same markup again whenever it changes, so there is one renderer and the script only patches the document.
//
// Run owns one goroutine per watched resource, and the HTTP server.
package dashboard

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

//go:embed templates static
var files embed.FS

// contentSecurityPolicy allows no inline script or style, and no request to another origin.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'self'; frame-ancestors 'none'"

// Config configures a Server.
type Config struct {
	// API is the user's client configuration. Required.
	API *rest.Config
	// Namespace, if set, is the only namespace that is read.
	Namespace string
	// Node, if set, is the node on this host that API leads to as its administrator. Logs are then read from its
	// disk, and remedies name its root directory.
	Node *instance.Instance
}

// A Server is one dashboard.
type Server struct {
	cluster   *cluster
	node      *instance.Instance // may be nil
	templates *template.Template
	// token is the first element of every path. Unlike a cookie, it is not sent to other ports of
	// the host.
	token string
	ready chan struct{}
}

// New returns a Server with a new token.
func New(cfg Config) (*Server, error) {
	c, err := newCluster(cfg)
	if err != nil {
		return nil, err
	}
	templates, err := template.New("").Funcs(templateFuncs(cfg.Node)).ParseFS(files, "templates/*.html")
	if err != nil {
		return nil, fmt.Errorf("parse templates: %w", err)
	}
	return &Server{cluster: c, node: cfg.Node, templates: templates, token: strings.ToLower(rand.Text()), ready: make(chan struct{})}, nil
}

// URL returns the address to open for a Server that runs on l.
func (s *Server) URL(l net.Listener) string { return "http://" + l.Addr().String() + s.root() }

func (s *Server) root() string { return "/" + s.token + "/" }

// Ready is closed once the cluster has been read and pages are served.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Run serves on l, which it closes, until ctx is done. It fails if the API does not respond at the
// start; later outages are shown on the pages.
func (s *Server) Run(ctx context.Context, l net.Listener) error {
	if _, err := s.cluster.lastContact(ctx); err != nil {
		return errors.Join(fmt.Errorf("reach the API at %s: %w", s.cluster.host, err), l.Close())
	}
	var watches sync.WaitGroup
	defer watches.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, w := range s.cluster.watches {
		watches.Go(func() { w.Run(ctx) })
	}

	for _, w := range s.cluster.watches {
		select {
		case <-w.Tried():
		case <-ctx.Done():
			return l.Close()
		}
	}
	close(s.ready)

	server := &http.Server{
		Handler: s.guard(s.routes()), ReadHeaderTimeout: 10 * time.Second,
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	// The server is closed rather than shut down: streams never end by themselves, and no request changes anything.
	stopClosing := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stopClosing()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the dashboard: %w", err)
	}
	return nil
}

func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	for pattern, v := range map[string]view{
		"/{$}":                                 {"overview", "Overview", s.cluster.overview},
		"/pods":                                {"pods", "Pods", s.cluster.podList},
		"/pods/{namespace}/{name}":             {"pod", "Pods", s.cluster.podDetail},
		"/workloads/{namespace}/{kind}/{name}": {"workload", "Overview", s.cluster.workloadDetail},
		"/storage/{namespace}/{name}":          {"claim", "Storage", s.cluster.claimDetail},
		"/storage":                             {"storage", "Storage", s.cluster.storage},
		"/sources":                             {"sources", "Sources", s.cluster.sources},
	} {
		mux.HandleFunc("GET "+pattern, func(w http.ResponseWriter, r *http.Request) { s.serveView(w, r, v) })
	}
	mux.HandleFunc("GET /logs/{namespace}/{name}/{container}", s.servePodLog)
	mux.HandleFunc("GET /workloads/{namespace}/{kind}/{name}/log", s.serveWorkloadLog)
	mux.Handle("GET /static/{file}", http.FileServerFS(files))
	return http.StripPrefix("/"+s.token, mux)
}

// guard admits requests that have the token and name a loopback host. The check of the host prevents a web
// page from reaching the dashboard through its own DNS name. Any port is allowed, for tunnels.
func (s *Server) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		token, _, hasSlash := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch {
		case !isLoopback(r.Host):
			http.Error(w, "The dashboard responds only to the names localhost and 127.0.0.1.", http.StatusForbidden)
		case subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) != 1:
			http.Error(w, `Open the address that "holdfast dashboard" printed. It changes at each start.`, http.StatusForbidden)
		case !hasSlash:
			http.Redirect(w, r, s.root(), http.StatusFound)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func isLoopback(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	if host == "localhost" {
		return true
	}
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.IsLoopback()
}
