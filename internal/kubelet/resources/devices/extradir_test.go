package devices_test

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/devices"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A plugin that uses the default directory reaches a kubelet with another root directory, unless
// that directory is another kubelet's.
func TestExtraDir(t *testing.T) {
	create := func(t *testing.T, dir, extra string) *devices.Manager {
		m, err := devices.New(devices.Config{Dir: dir, ExtraDir: extra, Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	start := func(t *testing.T, dir, extra string) *agent {
		m := create(t, dir, extra)
		return &agent{Manager: m, t: t, stop: testkit.Run(t, m.Run)}
	}
	t.Run("separate", func(t *testing.T) {
		extra := t.TempDir()
		a := start(t, t.TempDir(), extra)
		plugin(t, extra, nil)
		a.counts("4", "4")
		if err := a.admit(podOf("one", requesting("x", "1"))); err != nil {
			t.Error(err)
		}
	})
	t.Run("symlink", func(t *testing.T) {
		dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
		if err := os.Symlink(dir, link); err != nil {
			t.Fatal(err)
		}
		a := start(t, dir, link)
		plugin(t, link, nil)
		a.counts("4", "4")
	})
	// otherKubelet listens in dir, and checks at the end of the test that it still does.
	otherKubelet := func(t *testing.T, dir string) {
		path := filepath.Join(dir, "kubelet.sock")
		listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			defer func() { _ = listener.Close() }()
			if _, err := os.Stat(path); err != nil {
				t.Errorf("the other kubelet lost its socket: %v", err)
			}
		})
	}
	t.Run("taken over", func(t *testing.T) {
		extra := t.TempDir()
		a := start(t, t.TempDir(), extra)
		plugin(t, extra, nil)
		a.counts("4", "4")
		if err := os.Remove(filepath.Join(extra, "kubelet.sock")); err != nil {
			t.Fatal(err)
		}
		otherKubelet(t, extra)
		a.stop()
	})
	t.Run("stopped early", func(t *testing.T) {
		extra := t.TempDir()
		otherKubelet(t, extra)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := create(t, t.TempDir(), extra).Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Run("in use", func(t *testing.T) {
		extra, dir := t.TempDir(), t.TempDir()
		first := startAgent(t, extra)
		plugin(t, extra, nil)
		first.counts("4", "4")
		second := start(t, dir, extra)
		plugin(t, dir, nil)
		second.counts("4", "4")
		second.stop()
		if _, err := os.Stat(filepath.Join(extra, "kubelet.sock")); err != nil {
			t.Errorf("the first kubelet lost its socket: %v", err)
		}
	})
}
