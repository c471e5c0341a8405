// Package server implements the kubelet's HTTP API: container logs, exec, attach, port forwarding,
// the pod list, health and metrics. Paths and responses are those that API servers and other
// clients expect of the upstream kubelet.
//
// Unless the [Policy] says otherwise, every request to the main listeners is authenticated by
// client certificate or bearer token, and authorized by the cluster's API. The health listener
// serves only health checks, and the read-only listeners serve upstream's read-only routes; neither
// authenticates.
//
// The package reads pods, their cached status and log files. It writes no files itself; the runtime
// writes checkpoints. Each request runs in its own goroutine, so the dependencies in [Config] are
// called concurrently. Requests are bounded in size, duration and number. Run closes open sessions
// when it stops.
package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	goruntime "runtime"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// Limits on the duration and size of a request.
const (
	idleTimeout     = 90 * time.Second
	requestTimeout  = 4 * time.Hour // the longest that a log can be followed
	headerTimeout   = 30 * time.Second
	shutdownTimeout = 2 * time.Second

	maxHeaderBytes = 1 << 20 // includes the command of /exec
	maxBodyBytes   = 1 << 20 // no endpoint reads a large body
)

// Limits on the concurrency of one client, across all listeners. All clients together get twice as much. The upstream
// kubelet has no such limits, so one client must not be able to lock out the others by reaching them.
const (
	maxRequests    = 1000 // of a party, including followed logs and streaming sessions
	maxConnections = 4000 // of a source address, authenticated or not
)

// pods provides the node's pods with their last status. Neither side modifies the results.
type pods interface {
	Pods() []*v1.Pod
	PodByName(namespace, name string) (*v1.Pod, bool)
}

// statuses provides the runtime's last known status of a pod. The status of an unknown pod is
// empty.
type statuses interface {
	Get(uid types.UID) (*observed.Status, error)
	GetNewerThan(ctx context.Context, uid types.UID, t time.Time) (*observed.Status, error)
}

// relist provides the pods in the runtime, desired or not.
type relist interface {
	Pods() []observed.Pod
}

// statistics provides node and pod usage. Calls block only until the first sample exists. Callers
// must not modify the results.
type statistics interface {
	SummaryJSON(ctx context.Context, cpuAndMemory bool) ([]byte, error)
	ResourceMetrics(ctx context.Context) ([]byte, error)
	CompactMetrics(ctx context.Context) ([]byte, error)
	CadvisorMetrics(ctx context.Context) ([]byte, error)
}

// A Check is one check of /healthz.
type Check struct {
	Name string
	Err  func() error // nil if healthy; must not block
}

// Config configures a Server.
type Config struct {
	// Listeners serve the API. Run wraps them in TLS, and closes them.
	Listeners []net.Listener
	// HealthListener, if not nil, serves /healthz without TLS or authentication. Run closes it.
	HealthListener net.Listener
	// ReadOnly listeners serve upstream's read-only routes (health, pods, metrics and the Summary
	// API) without TLS or authentication. Run closes them.
	ReadOnly []net.Listener
	Policy   Policy

	// Certificate returns the serving certificate. It is called at each handshake.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// TLS selects versions, cipher suites and key exchanges. Nil means TLS 1.2 or later with Go's defaults.
	TLS *tls.Config
	// ClientCAs is called at each handshake and request. If it is nil, no client certificate is accepted.
	ClientCAs    func() *x509.CertPool
	TokenReviews delegatedauth.TokenReviewClient // if nil, no bearer token is accepted
	AccessReview delegatedauth.AccessReviewClient
	// Admit, if not nil, is called for each authenticated request. It returns false if the sender's
	// credentials were revoked, which a cached token review does not show.
	Admit func(*http.Request, delegatedauth.User) bool

	Node string // the Node against which requests are authorized
	Pods pods
	// PodsKnown is closed once Pods has the pods of every source. If it is nil, they are known from the start.
	PodsKnown <-chan struct{}
	Statuses  statuses
	Relist    relist
	Runtime   runtime
	LogDir    string // container logs are read only below this directory
	// StreamingCAFile verifies the runtime's streaming server, if that uses TLS. It is read for each session, because
	// the runtime may start later. Default: the host's CAs.
	StreamingCAFile string
	// SystemLogs is the directory that /logs serves; nothing outside it is read. Default: /var/log.
	SystemLogs string
	// Journalctl is the binary that reads the journal for log queries. Default: journalctl in PATH.
	Journalctl string
	// CheckpointDir contains container checkpoints. It is created on first use.
	CheckpointDir string
	Checkpoints   checkpoints
	Metrics       prometheus.Gatherer // /metrics; optional
	Probes        prometheus.Gatherer // /metrics/probes; optional
	Stats         statistics          // /stats/summary, /metrics/resource and /metrics/cadvisor; optional
	Checks        []Check             // for /healthz, in addition to ping and log, except on the health port
	ExtraChecks   []Check             // served only by name, as /healthz/NAME
	// Configuration is served at /configz, if not nil. It must not be modified.
	Configuration *kubeletconfig.KubeletConfiguration
	// CgroupDriver, if not nil, returns the driver in use, which /configz shows instead of the configured one.
	CgroupDriver func(context.Context) (string, error)
	// Flags is served at /flagz, if not nil.
	Flags map[string]string
	// SetVerbosity applies the level sent to /debug/flags/v. If nil, the route does not exist.
	SetVerbosity func(level string) error

	Registerer prometheus.Registerer // for this package's metrics; optional
	Log        *slog.Logger
}

// A Server serves one kubelet's API.
type Server struct {
	cfg       Config
	policy    Policy
	log       *slog.Logger
	startTime time.Time
	reviewer  *delegatedauth.Reviewer

	metrics  *metrics
	checks   *checkMetrics
	sessions *sessions
}

// New returns a Server. It does nothing until Run is called.
func New(cfg Config) *Server {
	cfg.SystemLogs = cmp.Or(cfg.SystemLogs, "/var/log")
	cfg.Journalctl = cmp.Or(cfg.Journalctl, "journalctl")
	policy := cfg.Policy.withDefaults()
	return &Server{
		cfg:       cfg,
		policy:    policy,
		log:       cfg.Log,
		startTime: time.Now(),
		reviewer: delegatedauth.NewReviewer(delegatedauth.Config{
			Tokens: cfg.TokenReviews, Access: cfg.AccessReview, CacheSize: reviewCacheSize,
			TokenTTL: policy.TokenTTL, AllowTTL: policy.AllowTTL, DenyTTL: policy.DenyTTL,
		}),
		metrics:  newMetrics(cfg.Registerer),
		checks:   newCheckMetrics(),
		sessions: newSessions(),
	}
}

// Run serves until ctx is done, then closes all connections and returns.
func (s *Server) Run(ctx context.Context) error {
	base, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.policy.ContentionProfiling {
		goruntime.SetBlockProfileRate(1)
		defer goruntime.SetBlockProfileRate(0)
	}

	conns := newConns()
	apiRoutes := s.sessions.count(byNamespace, s.routes(s.authenticatedRoutes()))
	apiHandler := s.withAuth(mux(apiRoutes...))
	api := s.httpServer(base, s.metrics.count("readwrite", apiHandler))
	api.TLSConfig = s.tlsConfig()
	api.ConnState = conns.state
	readOnlyHandler := mux(s.sessions.count(bySource, s.routes(disabledDebugRoutes()))...)
	readOnly := s.httpServer(base, s.metrics.count("readonly", readOnlyHandler))
	servers := []*http.Server{api, readOnly}
	failed := make(chan error, len(s.cfg.Listeners)+len(s.cfg.ReadOnly)+1) // one slot per listener
	var wg sync.WaitGroup
	wg.Go(func() { conns.closeIdle(base, s.policy.StreamIdle) })
	for _, l := range s.cfg.Listeners {
		wg.Go(func() { failed <- api.ServeTLS(listener{l, conns}, "", "") })
	}

	for _, l := range s.cfg.ReadOnly {
		wg.Go(func() { failed <- readOnly.Serve(listener{l, conns}) })
	}
	if s.cfg.HealthListener != nil {
		health := s.httpServer(base, mux(s.healthRoutes()...))
		servers = append(servers, health)
		wg.Go(func() { failed <- health.Serve(listener{s.cfg.HealthListener, conns}) })
	}

	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
		err = fmt.Errorf("serve the kubelet API: %w", err)
	}

	cancel() // ends followed logs
	s.sessions.close()
	grace, stop := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer stop()
	for _, server := range servers {
		if shutdownErr := server.Shutdown(grace); shutdownErr != nil {
			err = errors.Join(err, server.Close())
		}
	}

	conns.closeAll() // hijacked connections, which Shutdown does not close
	<-s.sessions.idle
	wg.Wait()
	return err
}

func (s *Server) tlsConfig() *tls.Config {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if s.cfg.TLS != nil {
		config = s.cfg.TLS.Clone()
	}
	config.NextProtos = []string{"h2", "http/1.1"} // net/http does not add these to the per-client configs below
	config.GetCertificate = s.cfg.Certificate
	// The handshake does not verify the client's certificate, because an invalid certificate may come with a
	// valid token. authenticate verifies it.
	config.ClientAuth = tls.RequestClientCert
	if s.cfg.ClientCAs != nil {
		static := config.Clone()
		config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
			perClient := static.Clone()
			perClient.ClientCAs = s.cfg.ClientCAs() // advertised to the client, which selects its certificate by them
			return perClient, nil
		}
	}
	return config
}

func (s *Server) httpServer(base context.Context, handler http.Handler) *http.Server {
	return &http.Server{
		Handler:           limitBody(handler),
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      requestTimeout,
		IdleTimeout:       idleTimeout,
		BaseContext:       func(net.Listener) context.Context { return base },
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
}

// limitBody limits the size of request bodies.
func limitBody(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			r.Body = http.MaxBytesReader(w, r.Body, maxBodyBytes)
		}
		handler.ServeHTTP(w, r)
	})
}
