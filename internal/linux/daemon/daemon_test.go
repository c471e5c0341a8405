package daemon

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shell starts a script, and returns its output once it has closed that.
func shell(t *testing.T, script string) (*Process, string) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	p, err := Start([]string{"/bin/sh", "-c", script}, nil, w, nil)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	own, err := Open(p.PID) // the test may close p
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := own.Kill(t.Context()); err != nil {
			t.Error(err)
		}
		own.Close()
		p.Close()
	})
	out, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return p, string(out)
}

const sleep = "exec sleep 600 >/dev/null"

func TestStartIsolates(t *testing.T) {
	t.Setenv("INHERITED", "yes")
	p, out := shell(t, `echo "$PWD:$INHERITED"; echo discarded >&2 && `+sleep)
	if session, err := unix.Getsid(p.PID); session != p.PID || out != "/:\n" {
		t.Errorf("process %d: session %d, %v; output %q", p.PID, session, err, out)
	}
}

func TestStop(t *testing.T) {
	for name, test := range map[string]struct {
		script  string
		timeout time.Duration
	}{
		"exits on SIGTERM": {sleep, time.Hour},
		"ignores SIGTERM":  {"trap '' TERM; " + sleep, time.Millisecond},
		"has exited":       {"true", time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := shell(t, test.script)
			if err := p.Stop(t.Context(), test.timeout); err != nil {
				t.Fatal(err)
			}
			if _, err := Open(p.PID); !errors.Is(err, syscall.ESRCH) {
				t.Errorf("the process was not reaped: %v", err)
			}
		})
	}
}

func TestWaitIsCanceled(t *testing.T) {
	p, _ := shell(t, sleep)
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := p.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// TestSupervisor goes through each kind of failure, and then stops with the process running.
func TestSupervisor(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var failures []string
	var last int
	err := Supervisor{
		Name: "sleep", LogFile: filepath.Join(t.TempDir(), "log"), Backoff: time.Millisecond, Log: slog.New(slog.DiscardHandler),
		Ensure: func(context.Context) (*Process, error) {
			if len(failures) == 0 {
				return nil, errors.New("cannot start")
			}
			p, _ := shell(t, sleep)
			last = p.PID
			return p, nil
		},
		Monitor: func(ctx context.Context, p *Process) (err error) {
			switch len(failures) {
			case 1:
				return errors.New("hung")
			case 2:
				err = p.Signal(syscall.SIGKILL)
			default:
				cancel()
			}
			<-ctx.Done()
			return err
		},
		Failed: func(err error) error {
			failures = append(failures, err.Error())
			return nil
		},
	}.Run(ctx)
	if got := strings.Join(failures, ", "); err != nil || !strings.HasPrefix(got, "cannot start, hung, sleep exited (see /") || len(failures) != 3 {
		t.Errorf("got %q, %v", got, err)
	}
	if err := syscall.Kill(last, 0); err != nil {
		t.Errorf("the last process was stopped: %v", err)
	}
}

func TestSupervisorGivesUp(t *testing.T) {
	want := errors.New("cannot start")
	got := Supervisor{
		LogFile: filepath.Join(t.TempDir(), "log"), Log: slog.New(slog.DiscardHandler),
		Ensure: func(context.Context) (*Process, error) { return nil, want },
		Failed: func(err error) error { return err },
	}.Run(t.Context())
	if !errors.Is(got, want) {
		t.Errorf("got %v", got)
	}
}
