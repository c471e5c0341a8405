// Package serving is the HTTPS server around the metrics API: listener, certificates, probes,
// limits, request metrics, debugging pages and graceful shutdown.
//
// It responds as soon as it runs, regardless of the state of other components. Probes need no
// credentials; every other request must be admitted.
//
// Run starts one goroutine for each of its two listeners, and net/http starts one per connection.
// When its context is done, Run drains requests and waits for the listeners' goroutines.
package serving

import (
	"cmp"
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
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving/auth"
)

// The same as in k8s.io/apiserver.
const (
	readHeaderTimeout = 32 * time.Second
	idleTimeout       = 90 * time.Second
	// defaultMaxStreams also bounds the requests that a client can queue by resetting streams.
	defaultMaxStreams = 100
	maxFrameBytes     = 256 << 10
)

// Settings holds the operator's settings.
type Settings struct {
	// Address is the host and port to listen on. If empty, there is no HTTPS listener.
	Address string
	// SharePort and ShareAddress set SO_REUSEPORT and SO_REUSEADDR.
	SharePort, ShareAddress bool
	Certificates            Certificates
	// TLS holds versions, cipher suites and curves. Default: Go's.
	TLS          *tls.Config
	DisableHTTP2 bool
	// MaxStreams limits the requests on one HTTP/2 connection. Zero means 100.
	MaxStreams int
	// MaxInFlight limits concurrent requests; further ones get status 429. Zero means unlimited.
	MaxInFlight int
	// RequestTimeout bounds a request, and the wait for requests at shutdown. Required.
	RequestTimeout time.Duration
	// ShutdownDelay is how long the server continues to serve, while reporting unready, after shutdown
	// begins.
	ShutdownDelay time.Duration
	// ShutdownRetryAfter leaves the port open while requests drain; new requests get status 429.
	ShutdownRetryAfter bool
	// Profiling serves /debug/pprof.
	Profiling bool
	// DebugSocket is an optional Unix socket that serves /debug/pprof to its owner.
	DebugSocket string
}

// Config configures a Server. Every field is required.
type Config struct {
	Settings
	// Handlers maps http.ServeMux patterns to handlers. A request's context holds its RequestInfo.
	Handlers map[string]http.Handler
	// Admit returns the error to reject a request with, or nil. Privileged clients are exempt from
	// MaxInFlight, and unauthenticated ones get one request per HTTP/2 connection.
	Admit func(*http.Request, *request.RequestInfo) (auth.Standing, error)
	// Serves reports whether a resource exists. Unknown resources never become metric labels.
	Serves func(*request.RequestInfo) bool
	// MaxWatch is the longest watch that Handlers serve. Watches are exempt from MaxInFlight, and
	// must end at the request's ServerShutdownSignal.
	MaxWatch time.Duration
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

	listener, debug net.Listener // nil if not configured

	stopping atomic.Bool
	draining drainSignal // closed by shutdown
	inFlight atomic.Int64
	// active has one unit acquired for each request. With ShutdownRetryAfter, drain acquires all units, which
	// waits for those requests and rejects new ones.
	active *semaphore.Weighted
}

// A drainSignal ends watches, which would otherwise delay a shutdown until its timeout.
type drainSignal chan struct{}

func (d drainSignal) ShuttingDown() <-chan struct{} { return d }

// New loads the certificates and opens the listeners, which Run closes.
func New(ctx context.Context, cfg Config) (*Server, error) {
	s := &Server{cfg: cfg, parser: newParser(), draining: make(drainSignal), active: semaphore.NewWeighted(math.MaxInt64)}
	s.mux = s.routes()
	s.probes = s.allProbes()
	s.metrics = newMetrics(cfg.Registry, &s.inFlight)
	s.https = &http.Server{
		Handler: s, ReadHeaderTimeout: readHeaderTimeout, IdleTimeout: idleTimeout,
		Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: cmp.Or(max(cfg.MaxStreams, 0), defaultMaxStreams), MaxReadFrameSize: maxFrameBytes, MaxReceiveBufferPerStream: maxFrameBytes,
			WriteByteTimeout: cfg.RequestTimeout,
		},
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug), // mostly failed handshakes from port scanners
	}
	s.https.Protocols.SetHTTP1(true)
	s.https.Protocols.SetHTTP2(!cfg.DisableHTTP2)
	var err error
	if cfg.Address != "" {
		s.https.TLSConfig, err = tlsConfig(cfg.Settings, cfg.Log)
		if err != nil {
			return nil, err
		}
		s.listener, err = listen(ctx, cfg.Settings)
		if err != nil {
			return nil, fmt.Errorf("%w (choose another port with --secure-port, or with the chart's containerPort)", err)
		}
	}

	if cfg.DebugSocket != "" {
		s.debug, err = listenDebug(ctx, cfg.DebugSocket)
		if err != nil {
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
			for option, enabled := range map[int]bool{unix.SO_REUSEPORT: s.SharePort, unix.SO_REUSEADDR: s.ShareAddress} {
				if enabled {
					errs = append(errs, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, option, 1))
				}
			}
		})
		if err != nil {
			return err
		}
		return errors.Join(errs...)
	}}
	return config.Listen(ctx, "tcp", s.Address)
}

func listenDebug(ctx context.Context, socket string) (net.Listener, error) {
	// A killed process leaves its socket behind, which would make Listen fail.
	if info, err := os.Lstat(socket); err == nil && info.Mode().Type() == os.ModeSocket {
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

// Port returns the port that the server listens on, or 0.
func (s *Server) Port() int {
	if s.listener == nil {
		return 0
	}
	return s.listener.Addr().(*net.TCPAddr).Port
}

// Run serves until ctx is done and then shuts down gracefully. It may be called once.
func (s *Server) Run(ctx context.Context) error {
	servers, ctx := errgroup.WithContext(ctx)
	if s.listener != nil {
		s.cfg.Log.Info("serving", "address", s.listener.Addr().String())
		servers.Go(func() error { return s.https.ServeTLS(s.listener, "", "") })
	}
	debug := &http.Server{Handler: profiles(), ReadHeaderTimeout: readHeaderTimeout}
	if s.debug != nil {
		servers.Go(func() error { return debug.Serve(s.debug) })
	}
	<-ctx.Done()
	err := s.shutdown(context.WithoutCancel(ctx))
	err = errors.Join(err, debug.Close())
	if serveErr := servers.Wait(); !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, serveErr)
	}
	return err
}

func (s *Server) shutdown(ctx context.Context) error {
	s.stopping.Store(true)
	retry.Sleep(ctx, s.cfg.ShutdownDelay)
	close(s.draining)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if err := s.drain(ctx); err != nil {
		return s.https.Close() // Draining has timed out, so the remaining requests are aborted.
	}
	return nil
}

// drain waits for the requests in flight, and closes the port.
func (s *Server) drain(ctx context.Context) error {
	if s.cfg.ShutdownRetryAfter {
		if err := s.active.Acquire(ctx, math.MaxInt64); err != nil {
			return err
		}
	}
	return s.https.Shutdown(ctx)
}
