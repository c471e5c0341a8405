// Package serving is the HTTPS server around the metrics API: listener, certificates,
// probes, limits, request metrics, debugging pages and a graceful shutdown.
//
// It answers from the moment that it runs, whatever the state of the rest of the program.
// Probes need no credentials; every other request must be admitted.
package serving

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// As k8s.io/apiserver.
const (
	readHeaderTimeout = 32 * time.Second
	idleTimeout       = 90 * time.Second
)

// Settings are what an operator chooses.
type Settings struct {
	// Address is the host and port to listen on. Empty: none.
	Address string
	// SharePort and ShareAddress set SO_REUSEPORT and SO_REUSEADDR.
	SharePort, ShareAddress bool
	Certificates            Certificates
	// TLS holds versions, cipher suites and curves. Default: Go's.
	TLS          *tls.Config
	DisableHTTP2 bool
	// MaxStreams bounds the requests on one HTTP/2 connection. Zero: Go's default.
	MaxStreams int
	// MaxInFlight bounds the requests served at once; more get status 429. Zero: no bound.
	MaxInFlight int
	// RequestTimeout bounds a request, and the wait for requests at shutdown. Required.
	RequestTimeout time.Duration
	// ShutdownDelay is how long the server goes on, not ready, after it is told to stop.
	ShutdownDelay time.Duration
	// ShutdownRetryAfter keeps the port open while the last requests end; new ones get 429.
	ShutdownRetryAfter bool
	// Profiling serves /debug/pprof.
	Profiling bool
	// DebugSocket is a Unix socket that serves /debug/pprof to its owner. Empty: none.
	DebugSocket string
}

// Config is what a Server serves. Every field is required.
type Config struct {
	Settings
	// Handlers are by pattern of http.ServeMux. A request's context has its RequestInfo.
	Handlers map[string]http.Handler
	// Admit returns the error to refuse a request with. MaxInFlight does not hold back a
	// privileged one.
	Admit func(*http.Request, *request.RequestInfo) (privileged bool, err error)
	// Serves reports whether a resource exists. Others never become labels of metrics.
	Serves func(*request.RequestInfo) bool
	// Healthy, Live and Ready are the checks of /healthz, /livez and /readyz.
	Healthy, Live, Ready []Check
	Registry             *prometheus.Registry // served at /metrics
	Log                  *slog.Logger
}

// A Server serves one port.
type Server struct {
	cfg     Config
	https   *http.Server
	mux     *http.ServeMux
	probes  map[string][]Check
	parser  request.RequestInfoFactory
	metrics *metrics

	listener, debug net.Listener // nil: there is none

	stopping atomic.Bool
	inFlight atomic.Int64
	active   *semaphore.Weighted // a request holds one; a shutdown that drains, all
}

// New loads the certificates and opens the listeners, which Run closes.
func New(ctx context.Context, cfg Config) (*Server, error) {
	s := &Server{cfg: cfg, parser: newParser(), active: semaphore.NewWeighted(math.MaxInt64)}
	s.mux, s.probes, s.metrics = s.routes(), s.allProbes(), newMetrics(cfg.Registry, &s.inFlight)
	s.https = &http.Server{
		Handler: s, ReadHeaderTimeout: readHeaderTimeout, IdleTimeout: idleTimeout,
		Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxConcurrentStreams: cfg.MaxStreams, WriteByteTimeout: cfg.RequestTimeout},
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug), // handshakes of port scanners
	}
	s.https.Protocols.SetHTTP1(true)
	s.https.Protocols.SetHTTP2(!cfg.DisableHTTP2)
	var err error
	if cfg.Address != "" {
		if s.https.TLSConfig, err = tlsConfig(cfg.Settings, cfg.Log); err != nil {
			return nil, err
		}
		if s.listener, err = listen(ctx, cfg.Settings); err != nil {
			return nil, fmt.Errorf("%w (choose another port with --secure-port)", err)
		}
	}
	if cfg.DebugSocket != "" {
		if s.debug, err = listenDebug(ctx, cfg.DebugSocket); err != nil {
			if s.listener != nil {
				err = errors.Join(err, s.listener.Close())
			}
			return nil, fmt.Errorf("debug socket: %w", err)
		}
	}
	return s, nil
}

func listen(ctx context.Context, s Settings) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var errs []error
		err := raw.Control(func(fd uintptr) {
			for option, wanted := range map[int]bool{unix.SO_REUSEPORT: s.SharePort, unix.SO_REUSEADDR: s.ShareAddress} {
				if wanted {
					errs = append(errs, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, option, 1))
				}
			}
		})
		return errors.Join(append(errs, err)...)
	}}
	return config.Listen(ctx, "tcp", s.Address)
}

func listenDebug(ctx context.Context, socket string) (net.Listener, error) {
	if info, err := os.Lstat(socket); err == nil && info.Mode().Type() == os.ModeSocket { // of a process that was killed
		if err := os.Remove(socket); err != nil {
			return nil, err
		}
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(socket, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Port is the port that the server listens on, or 0.
func (s *Server) Port() int {
	if s.listener == nil {
		return 0
	}
	return s.listener.Addr().(*net.TCPAddr).Port
}

// Run serves until ctx is done, and then shuts down gracefully. A Server runs once.
func (s *Server) Run(ctx context.Context) error {
	servers, ctx := errgroup.WithContext(ctx)
	if s.listener != nil {
		s.cfg.Log.Info("serving", "address", s.listener.Addr().String())
		servers.Go(func() error { return s.https.ServeTLS(batchListener{s.listener}, "", "") })
	}
	debug := &http.Server{Handler: profiles(), ReadHeaderTimeout: readHeaderTimeout}
	if s.debug != nil {
		servers.Go(func() error { return debug.Serve(s.debug) })
	}
	<-ctx.Done()
	err := errors.Join(s.shutdown(context.WithoutCancel(ctx)), debug.Close())
	if served := servers.Wait(); !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	return err
}

func (s *Server) shutdown(ctx context.Context) error {
	s.stopping.Store(true)
	retry.Sleep(ctx, s.cfg.ShutdownDelay)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if s.cfg.ShutdownRetryAfter && s.active.Acquire(ctx, math.MaxInt64) != nil || s.https.Shutdown(ctx) != nil {
		return s.https.Close() // the time is up
	}
	return nil
}
