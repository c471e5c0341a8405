package nodeshutdown

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/fakes/logind"
)

func open(t *testing.T, m *logind.Machine, dir string) *Logind {
	t.Helper()
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", m.Address())
	l, err := OpenLogind(t.Context(), LogindConfig{Dir: dir, Name: "ab12"})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestWatch checks that Watch sends the current state, then every change, and notices when the bus
// stops.
func TestWatch(t *testing.T) {
	m := logind.Start(t)
	m.SetDown(true)
	l := open(t, m, t.TempDir())
	changes, err := l.Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{true, false, true} {
		if i > 0 {
			m.SetDown(want)
		}
		if got, ok := <-changes; got != want || !ok {
			t.Errorf("change %d: got %v, %v; want %v", i, got, ok, want)
		}
	}
	m.StopBus()
	if _, ok := <-changes; ok {
		t.Error("there was a change after the bus had ended")
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

// TestCloseEndsWatch checks that Close leaks no goroutine when the channel has no reader.
func TestCloseEndsWatch(t *testing.T) {
	l := open(t, logind.Start(t), t.TempDir())
	if _, err := l.Watch(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

func TestInhibit(t *testing.T) {
	m := logind.Start(t)
	l := open(t, m, t.TempDir())
	release, err := l.Inhibit(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if got := m.Held(); got != 1 {
		t.Errorf("%d inhibitors after Close, want 1", got)
	}
	if err := release(); err != nil {
		t.Error(err)
	}
	for m.Held() != 0 { // bounded by the test's deadline
		time.Sleep(10 * time.Millisecond)
	}
	m.Refuse(true)
	l = open(t, m, t.TempDir())
	if _, err := l.Inhibit(t.Context()); err == nil {
		t.Error("no error although logind rejects the call")
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

func TestAllow(t *testing.T) {
	const ubuntu = "unattended-upgrades-logind-maxdelay.conf"
	files := func(dir string) (names []string) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			names = append(names, e.Name())
		}
		return names
	}
	tests := []struct {
		name   string
		before []string // existing files
		wait   time.Duration
		want   []string
		err    error
	}{
		{name: "logind waits longer", wait: 5 * time.Second},
		{name: "it is made to", wait: 1500 * time.Millisecond * 10, want: []string{"zz-holdfast-000015-ab12.conf"}},
		{
			name: "replaces the previous drop-in", before: []string{"zz-holdfast-000007-ab12.conf", "99-kubelet.conf"}, wait: time.Minute,
			want: []string{"99-kubelet.conf", "zz-holdfast-000060-ab12.conf"},
		},
		{
			name: "the longer one of two nodes counts", before: []string{"zz-holdfast-000007-ff00.conf"}, wait: time.Minute,
			want: []string{"zz-holdfast-000007-ff00.conf", "zz-holdfast-000060-ab12.conf"},
		},
		{
			name: "Ubuntu's drop-in, and a numbered one of this node", before: []string{"99-zz-holdfast-000060-ab12.conf", ubuntu}, wait: time.Minute,
			want: []string{ubuntu, "zz-holdfast-000060-ab12.conf"},
		},
		{
			name: "another drop-in sorts last", before: []string{"zzz.conf"}, wait: time.Minute,
			want: []string{"zz-holdfast-000060-ab12.conf", "zzz.conf"}, err: errTooShort,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m, dir := logind.Start(t), t.TempDir()
			for _, name := range tt.before {
				if err := os.WriteFile(filepath.Join(dir, name), []byte("[Login]\nInhibitDelayMaxSec=7\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			m.SetWait(5*time.Second, dir)
			l := open(t, m, dir)
			if err := l.Allow(t.Context(), tt.wait); !errors.Is(err, tt.err) {
				t.Errorf("got %v, want %v", err, tt.err)
			}
			if err := l.Close(); err != nil {
				t.Error(err)
			}
			if diff := cmp.Diff(files(dir), tt.want); diff != "" {
				t.Errorf("files: got -, want +:\n%s", diff)
			}
			if err := RemoveLogindOverride(LogindConfig{Dir: dir, Name: "ab12"}); err != nil {
				t.Error(err)
			}
			for _, name := range files(dir) {
				if strings.Contains(name, "ab12") {
					t.Errorf("%s is left", name)
				}
			}
		})
	}
}

// TestNoBus checks that a missing bus is an error and that a cancelled context does not hang.
func TestNoBus(t *testing.T) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+filepath.Join(t.TempDir(), "none"))
	if _, err := OpenLogind(t.Context(), LogindConfig{Name: "ab12"}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want a not-exist error", err)
	}
	m := logind.Start(t)
	l := open(t, m, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Watch(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want canceled", err)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

// TestSilentBus checks that connecting to an unresponsive bus times out with a clear error.
func TestSilentBus(t *testing.T) {
	path := filepath.Join(t.TempDir(), "bus")
	silent, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = silent.Close() })
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+path)
	_, err = OpenLogind(t.Context(), LogindConfig{Name: "ab12", Timeout: 50 * time.Millisecond})
	const want = "connect to the system bus: no response for 50ms: context deadline exceeded"
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
