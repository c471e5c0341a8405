package sdnotify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// manager listens as a service manager does.
type manager struct{ *net.UnixConn }

func listen(t *testing.T, name string) manager {
	t.Helper()
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return manager{conn}
}

// receive returns the next datagram.
func (m manager) receive(t *testing.T) string {
	t.Helper()
	if err := m.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 1024)
	n, err := m.Read(buf)
	if err != nil {
		t.Fatal(err)
	}
	return string(buf[:n])
}

func TestLifecycle(t *testing.T) {
	for name, socket := range map[string]string{
		"path": filepath.Join(t.TempDir(), "notify"), "abstract": fmt.Sprintf("@holdfast-test-%d", os.Getpid()),
	} {
		t.Run(name, func(t *testing.T) {
			m := listen(t, socket)
			ready := make(chan struct{})
			var unhealthy atomic.Bool
			checked := make(chan struct{}, 100)
			n := New(Config{
				Socket: socket, Watchdog: 20 * time.Millisecond, Ready: ready, Log: slog.New(slog.DiscardHandler),
				Status: func(context.Context) string { return "2 pods" },
				Healthy: func(context.Context) error {
					if unhealthy.Load() {
						checked <- struct{}{}
						return errors.New("stuck")
					}
					return nil
				},
			})
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- n.Run(ctx) }()
			const alive = "WATCHDOG=1\nSTATUS=2 pods"
			if got := m.receive(t); got != alive {
				t.Errorf("while it starts: got %q", got)
			}
			close(ready)
			for got := m.receive(t); got != "READY=1\nSTATUS=2 pods"; got = m.receive(t) {
				if got != alive {
					t.Fatalf("before it is ready: got %q", got)
				}
			}
			if got := m.receive(t); got != alive {
				t.Errorf("once ready: got %q", got)
			}
			unhealthy.Store(true)
			<-checked
			<-checked // one more period, so that all earlier pings have arrived
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
			var last string
			for last = m.receive(t); last == alive; last = m.receive(t) {
			}
			if last != "STOPPING=1" {
				t.Errorf("at the end: got %q", last)
			}
		})
	}
}

// A node that is ready and unhealthy sends no pings.
func TestUnhealthy(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "notify")
	m := listen(t, socket)
	ready := make(chan struct{})
	close(ready)
	checked := make(chan struct{})
	n := New(Config{
		Socket: socket, Watchdog: 2 * time.Millisecond, Ready: ready, Log: slog.New(slog.DiscardHandler),
		Status: func(context.Context) string { return "" },
		Healthy: func(ctx context.Context) error {
			select {
			case checked <- struct{}{}:
			case <-ctx.Done():
			}
			return errors.New("stuck")
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error)
	go func() { done <- n.Run(ctx) }()
	for m.receive(t) != "READY=1\nSTATUS=" { // a first tick may come before
	}
	for range 3 {
		<-checked
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if got := m.receive(t); got != "STOPPING=1" {
		t.Errorf("got %q, want silence until the end", got)
	}
}

// Whenever a stall begins, a ping follows its end before the watchdog's timeout.
func TestShortStall(t *testing.T) {
	const watchdog, stall = time.Minute, 25 * time.Second
	for _, hangs := range []bool{false, true} {
		for begin := time.Second; begin < watchdog; begin += 4 * time.Second {
			synctest.Test(t, func(t *testing.T) {
				stallBegins := time.Now().Add(begin)
				stallEnds := stallBegins.Add(stall)
				lastPing := time.Now()
				var longestGap time.Duration
				ready := make(chan struct{})
				close(ready)
				n := New(Config{
					Socket: filepath.Join(t.TempDir(), "none"), Watchdog: watchdog, Ready: ready, Log: slog.New(slog.DiscardHandler),
					Status: func(context.Context) string { // it is called for each ping
						longestGap = max(longestGap, time.Since(lastPing))
						lastPing = time.Now()
						return ""
					},
					Healthy: func(context.Context) error {
						if now := time.Now(); now.Before(stallBegins) || now.After(stallEnds) {
							return nil
						}
						if hangs {
							time.Sleep(time.Until(stallEnds))
						}
						return errors.New("the disk stalls")
					},
				})
				ctx, cancel := context.WithTimeout(t.Context(), 3*watchdog)
				defer cancel()
				if err := n.Run(ctx); err != nil {
					t.Fatal(err)
				}
				if longestGap == 0 || longestGap >= watchdog {
					t.Errorf("with a stall from %v (checks hang: %t), the longest gap between pings is %v", begin, hangs, longestGap)
				}
			})
		}
	}
}

func TestNoListener(t *testing.T) {
	n := New(Config{Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.Run(ctx); err != nil {
		t.Error(err)
	}
	if err := send(filepath.Join(t.TempDir(), "none"), "READY=1"); err == nil {
		t.Error("no error of a socket that is not there")
	}
}

func TestFromEnvironment(t *testing.T) {
	for name, c := range map[string]struct {
		usec, pid string
		want      time.Duration
		wantErr   bool
	}{
		"none":                {},
		"for everybody":       {usec: "30000000", want: 30 * time.Second},
		"for us":              {usec: "1000", pid: strconv.Itoa(os.Getpid()), want: time.Millisecond},
		"for another process": {usec: "1000", pid: "1"},
		"no number":           {usec: "soon", wantErr: true},
		"negative":            {usec: "-1", wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("NOTIFY_SOCKET", "/run/x")
			t.Setenv("WATCHDOG_USEC", c.usec)
			t.Setenv("WATCHDOG_PID", c.pid)
			cfg, err := FromEnvironment()
			if (err != nil) != c.wantErr || cfg.Watchdog != c.want || cfg.Socket != "/run/x" {
				t.Errorf("got %+v, %v", cfg, err)
			}
			for _, name := range []string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"} {
				if _, there := os.LookupEnv(name); there {
					t.Errorf("%s is left for children", name)
				}
			}
		})
	}
}

// holdfast-guard compares the error number with 117.
func TestDegraded(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "notify")
	m := listen(t, socket)
	degraded := make(chan struct{})
	close(degraded)
	n := New(Config{Socket: socket, Degraded: degraded, Status: func(context.Context) string { return "no store" }})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- n.Run(ctx) }()
	if got, want := m.receive(t), "READY=1\nSTATUS=no store\nERRNO=117"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
