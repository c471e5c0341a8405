// Package cri is the client of a CRI v1 container runtime. It translates responses into the types
// of package observed, and has one file per operation.
//
// The only call outside CRI deletes the task that containerd leaves after a canceled start. It uses
// containerd's own API on the same socket.
//
// The package has no state, makes no decisions and runs no goroutines of its own. Each method
// makes one or a few calls, with a timeout in addition to its context, except for pulls and events. All methods
// are safe for concurrent use.
//
// Errors wrap those of package observed (ErrNotFound, ErrUnavailable, ErrNoEvents) or a context
// error, and include the operation and the runtime's message. Stopping or removing a missing object
// is not an error.
package cri

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// The errors of this package. They are defined in package observed so that consumers need not
// import cri.
var (
	ErrNotFound    = observed.ErrNotFound
	ErrUnavailable = observed.ErrUnavailable
	ErrNoEvents    = observed.ErrNoEvents

	ErrRegistryUnavailable = observed.ErrRegistryUnavailable
	ErrSignatureValidation = observed.ErrSignatureValidation
)

// maxResponseBytes is the largest accepted response in bytes, as upstream. It fits a list of several
// thousand pods.
const maxResponseBytes = 16 << 20

// Config configures a Runtime.
type Config struct {
	// Log receives warnings about invalid data from the runtime. By default they are discarded.
	Log *slog.Logger
	// Timeout bounds each call. Starting a sandbox may take twice as long, commands in containers
	// add their own timeout, and pulls and events are exempt. The default is 2 minutes, like
	// upstream's runtimeRequestTimeout; too small a value makes slow starts fail.
	Timeout time.Duration
	// ImageConn is the connection to the image service. If nil, the runtime's connection is used.
	ImageConn *grpc.ClientConn
}

func (c Config) withDefaults() Config {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Timeout == 0 {
		c.Timeout = 2 * time.Minute
	}
	return c
}

// A Runtime is a container runtime and its image service.
type Runtime struct {
	// name caches the result of runtimeName. It is nil until that call has succeeded.
	name atomic.Pointer[string]

	log     *slog.Logger
	timeout time.Duration
	conn    *grpc.ClientConn
	runtime runtimeapi.RuntimeServiceClient
	images  runtimeapi.ImageServiceClient
}

// New returns a Runtime that uses conn. It makes no calls.
func New(conn *grpc.ClientConn, cfg Config) *Runtime {
	cfg = cfg.withDefaults()
	images := cfg.ImageConn
	if images == nil {
		images = conn
	}
	return &Runtime{
		log:     cfg.Log,
		timeout: cfg.Timeout,
		conn:    conn,
		runtime: runtimeapi.NewRuntimeServiceClient(conn),
		images:  runtimeapi.NewImageServiceClient(images),
	}
}

// Dial returns a connection to the Unix socket endpoint, a path with an optional unix:// scheme. It
// does not block: the first call connects, and a lost connection is re-established. The caller must
// close it.
func Dial(endpoint string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	path := strings.TrimPrefix(strings.TrimPrefix(endpoint, "unix://"), "unix:")
	if !strings.HasPrefix(path, "/") {
		return nil, fmt.Errorf("container runtime endpoint %q: want unix:///path/to/socket", endpoint)
	}
	// Use the upstream kubelet's backoff, which reconnects to a restarted runtime within 3 seconds.
	reconnect := backoff.DefaultConfig
	reconnect.BaseDelay = 100 * time.Millisecond
	reconnect.MaxDelay = 3 * time.Second
	conn, err := grpc.NewClient("unix://"+path, append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 5 * time.Second}),
		// Static window sizes stop gRPC from pinging after each response to estimate them.
		grpc.WithStaticStreamWindowSize(maxResponseBytes), grpc.WithStaticConnWindowSize(maxResponseBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
	}, more...)...)
	if err != nil {
		return nil, fmt.Errorf("container runtime endpoint %q: %w", endpoint, err)
	}
	return conn, nil
}

// deadline returns ctx bounded by the timeout of one call.
func (r *Runtime) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, r.timeout)
}

// cancelDelay is how long a call that creates a process continues after its caller has canceled it.
const cancelDelay = 10 * time.Second

// withDelayedCancel returns a context with the given timeout that is canceled cancelDelay after
// ctx. Interrupting a call that creates a process makes containerd leak processes and tasks, and
// most such calls take under a second. Whatever the call created is found and stopped with the rest
// of its pod.
func withDelayedCancel(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-call.Done():
		case <-time.After(cancelDelay):
			cancel()
		}
	})
	return call, func() {
		stop()
		cancel()
	}
}
