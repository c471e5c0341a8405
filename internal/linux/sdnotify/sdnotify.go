// Package sdnotify reports the node's readiness, liveness and shutdown to the service manager that
// started the process, such as systemd (sd_notify(3)). Without a service manager it does nothing.
package sdnotify

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Config configures a Notifier.
type Config struct {
	// Socket is the service manager's socket: a path, or an abstract name that begins with "@".
	// Empty disables all notifications.
	Socket string
	// Watchdog is how long the service manager waits for a ping before it kills the process. 0
	// disables pings.
	Watchdog time.Duration
	// Ready is closed when the node is ready. Required.
	Ready <-chan struct{}
	// Degraded is closed if the node runs but will never be ready without an operator. The service
	// manager then stops waiting too, and shows Status and the error number EUCLEAN. Optional.
	Degraded <-chan struct{}
	// Healthy is called before each ping, with a timeout of half of Watchdog. An error withholds
	// the ping until a later call succeeds. Required.
	Healthy func(ctx context.Context) error
	// Status returns a one-line, human-readable status. Required.
	Status func(ctx context.Context) string
	// Log is required.
	Log *slog.Logger
}

// FromEnvironment reads the service manager's variables (sd_notify(3), sd_watchdog_enabled(3)) and
// unsets them, so that subprocesses do not inherit them.
func FromEnvironment() (cfg Config, err error) {
	cfg.Socket = os.Getenv("NOTIFY_SOCKET")
	cfg.Watchdog, err = daemon.SdWatchdogEnabled(true)
	return cfg, errors.Join(err, os.Unsetenv("NOTIFY_SOCKET"))
}

// A Notifier reports one node's state to the service manager.
type Notifier struct {
	cfg Config

	// unhealthy indicates that the last health check has failed. Only Run's goroutine uses it.
	unhealthy bool
}

// New returns a Notifier; call Run to start it.
func New(cfg Config) *Notifier { return &Notifier{cfg: cfg} }

// Run sends notifications until ctx is done, and then reports the shutdown. A failure to send is
// only logged, because it does not affect the node.
func (n *Notifier) Run(ctx context.Context) error {
	if n.cfg.Socket == "" {
		<-ctx.Done()
		return nil
	}
	var nextPing <-chan time.Time
	if n.cfg.Watchdog > 0 {
		nextPing = time.After(n.cfg.Watchdog / 2)
	}

	ready := n.cfg.Ready
	degraded := n.cfg.Degraded
	reportStarted := func() {
		ready = nil
		degraded = nil
		assignments := []string{daemon.SdNotifyReady, "STATUS=" + n.cfg.Status(ctx)}
		select {
		case <-n.cfg.Degraded:
			assignments = append(assignments, "ERRNO="+strconv.Itoa(int(syscall.EUCLEAN)))
		default:
		}
		n.notify(assignments...)
	}
	for {
		select {
		case <-ready:
			reportStarted()
		case <-degraded:
			reportStarted()
		case <-nextPing:
			hasStarted := ready == nil
			delay := n.ping(ctx, hasStarted)
			nextPing = time.After(delay)
		case <-ctx.Done():
			n.notify(daemon.SdNotifyStopping)
			return nil
		}
	}
}

// stopExtension is how far each message of ExtendStop moves the deadline.
const stopExtension = 30 * time.Second

// ExtendStop prevents the service manager's stop timeout from expiring until ctx is done. Call it
// after Run, during a shutdown that has its own deadlines.
func (n *Notifier) ExtendStop(ctx context.Context) {
	if n.cfg.Socket == "" {
		return
	}
	for {
		n.notify("EXTEND_TIMEOUT_USEC=" + strconv.FormatInt(stopExtension.Microseconds(), 10))
		if !retry.Sleep(ctx, stopExtension/3) {
			return
		}
	}
}

// retriesPerTimeout is how often a failed check is repeated within the watchdog's timeout. At the
// usual interval, the next check would come just as the service manager kills the process, so a stall
// of a second at the wrong moment would be fatal.
const retriesPerTimeout = 30

// ping pings the watchdog, unless the node is ready and unhealthy, and returns the delay before the
// next call. Health is not checked during startup, which the service manager bounds by a separate
// timeout.
func (n *Notifier) ping(ctx context.Context, ready bool) time.Duration {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, n.cfg.Watchdog/2)
	defer cancel()
	var err error
	if ready {
		err = n.cfg.Healthy(limited)
	}

	switch {
	case err != nil && !n.unhealthy:
		n.cfg.Log.Error("node is unhealthy; withholding the watchdog ping", "err", err)
	case err == nil && n.unhealthy:
		n.cfg.Log.Info("node is healthy again")
	}

	n.unhealthy = err != nil
	if n.unhealthy {
		return n.cfg.Watchdog / retriesPerTimeout
	}
	n.notify(daemon.SdNotifyWatchdog, "STATUS="+n.cfg.Status(limited))
	return n.cfg.Watchdog/2 - time.Since(began)
}

func (n *Notifier) notify(assignments ...string) {
	if err := send(n.cfg.Socket, strings.Join(assignments, "\n")); err != nil {
		n.cfg.Log.Warn("cannot notify the service manager", "err", err)
	}
}

// send sends one datagram. It stands in for [daemon.SdNotify], which needs NOTIFY_SOCKET to remain
// in the environment of every subprocess.
func send(socket, text string) (err error) {
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	_, err = conn.Write([]byte(text))
	return err
}
