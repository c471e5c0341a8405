package nodeshutdown

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"
)

// D-Bus names of systemd-logind.
const (
	logindService   = "org.freedesktop.login1"
	logindPath      = dbus.ObjectPath("/org/freedesktop/login1")
	logindInterface = logindService + ".Manager"

	// shutdownSignal has one argument, which is true for a shutdown and false for a cancellation.
	shutdownSignal = "PrepareForShutdown"
)

// LogindConfig configures the connection to logind and the drop-in file.
type LogindConfig struct {
	Dir  string // logind's drop-in directory; default DefaultLogindDir
	Name string // identifies this node in the drop-in's file name and in the list of inhibitors

	Timeout time.Duration // for connecting and for each call; default 10s
}

func (c LogindConfig) withDefaults() LogindConfig {
	c.Dir = cmp.Or(c.Dir, DefaultLogindDir)
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	return c
}

// DefaultLogindDir is logind's standard drop-in directory.
const DefaultLogindDir = "/etc/systemd/logind.conf.d"

// Logind is a D-Bus connection to systemd-logind that detects and delays host shutdowns
// (https://systemd.io/INHIBITOR_LOCKS). It is not safe for concurrent use. Every call returns when
// its context is done.
type Logind struct {
	cfg  LogindConfig
	conn *dbus.Conn

	cancel context.CancelFunc // cancels conn's context
	closed chan struct{}      // closed by Close
	wg     sync.WaitGroup     // goroutines started by Watch
}

// OpenLogind connects to the system bus, at DBUS_SYSTEM_BUS_ADDRESS or else the default address.
func OpenLogind(ctx context.Context, cfg LogindConfig) (*Logind, error) {
	cfg = cfg.withDefaults()
	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(cfg.Timeout, cancel)
	// The sequential handler preserves the order of signals.
	conn, err := dbus.ConnectSystemBus(dbus.WithContext(ctx), dbus.WithSignalHandler(dbus.NewSequentialSignalHandler()))
	if !timeout.Stop() {
		// The timeout has expired. The library's error would only mention its socket.
		err = fmt.Errorf("no response for %v: %w", cfg.Timeout, context.DeadlineExceeded)
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("connect to the system bus: %w", err)
	}
	return &Logind{cfg: cfg, conn: conn, cancel: cancel, closed: make(chan struct{})}, nil
}

// Close closes the connection. It does not release inhibitors.
func (l *Logind) Close() error {
	close(l.closed)
	err := l.conn.Close()
	l.cancel()
	l.wg.Wait()
	return err
}

// call invokes a method and stores its results in reply.
func (l *Logind) call(ctx context.Context, target dbus.BusObject, method string, reply []any, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timeout)
	defer cancel()
	return target.CallWithContext(ctx, method, 0, args...).Store(reply...)
}

func (l *Logind) object() dbus.BusObject { return l.conn.Object(logindService, logindPath) }

// Watch sends whether the host is shutting down: first the current state, then every change. It
// closes the channel when the connection is lost.
func (l *Logind) Watch(ctx context.Context) (<-chan bool, error) {
	// Subscribe before reading the property, so that no change is missed.
	signals := make(chan *dbus.Signal, 16)
	l.conn.Signal(signals)
	err := l.conn.AddMatchSignalContext(ctx, dbus.WithMatchObjectPath(logindPath), dbus.WithMatchInterface(logindInterface), dbus.WithMatchMember(shutdownSignal))
	if err != nil {
		return nil, fmt.Errorf("watch logind: %w", err)
	}

	var down bool
	if err := l.property(ctx, "PreparingForShutdown", &down); err != nil {
		return nil, err
	}
	changes := make(chan bool)
	l.wg.Go(func() {
		defer close(changes)
		for {
			select {
			case <-l.closed:
				return
			case changes <- down:
			}
			var ok bool
			down, ok = nextShutdownState(signals)
			if !ok {
				return
			}
		}
	})
	return changes, nil
}

// nextShutdownState returns the argument of the next PrepareForShutdown signal. ok is false once the
// connection, and with it the channel, is closed.
func nextShutdownState(signals <-chan *dbus.Signal) (down, ok bool) {
	for s := range signals {
		isShutdownSignal := s.Path == logindPath && s.Name == logindInterface+"."+shutdownSignal
		if !isShutdownSignal || len(s.Body) != 1 {
			continue
		}
		if down, ok := s.Body[0].(bool); ok {
			return down, true
		}
	}
	return false, false
}

// Inhibit delays shutdowns, up to logind's limit, until release is called or the process exits.
func (l *Logind) Inhibit(ctx context.Context) (release func() error, err error) {
	var fd dbus.UnixFD
	err = l.call(ctx, l.object(), logindInterface+".Inhibit", []any{&fd}, "shutdown", "holdfast", "Graceful pod termination ("+l.cfg.Name+")", "delay")
	if err != nil {
		return nil, fmt.Errorf("acquire shutdown inhibitor: %w", err)
	}
	unix.CloseOnExec(int(fd))
	return os.NewFile(uintptr(fd), "inhibitor").Close, nil
}

// property reads one property of logind.
func (l *Logind) property(ctx context.Context, name string, value any) error {
	var v dbus.Variant
	if err := l.call(ctx, l.object(), "org.freedesktop.DBus.Properties.Get", []any{&v}, logindInterface, name); err != nil {
		return fmt.Errorf("get logind property %s: %w", name, err)
	}
	return v.Store(value)
}

// maxDelay returns the longest time for which logind lets an inhibitor delay a shutdown.
func (l *Logind) maxDelay(ctx context.Context) (time.Duration, error) {
	var usec uint64
	err := l.property(ctx, "InhibitDelayMaxUSec", &usec)
	return time.Duration(usec) * time.Microsecond, err
}

// reload makes logind reload its configuration. Only SIGHUP works with every version.
func (l *Logind) reload(ctx context.Context) error {
	systemd := l.conn.Object("org.freedesktop.systemd1", "/org/freedesktop/systemd1")
	err := l.call(ctx, systemd, "org.freedesktop.systemd1.Manager.KillUnit", nil, "systemd-logind.service", "all", int32(unix.SIGHUP))
	if err != nil {
		return fmt.Errorf("reload logind: %w", err)
	}
	return nil
}

// errTooShort is returned when logind's inhibitor delay is too short and cannot be raised.
var errTooShort = errors.New("logind's inhibitor delay is too short")
