package devices_test

import (
	"log/slog"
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
	start := func(t *testing.T, dir, extra string) *agent {
		m, err := devices.New(devices.Config{Dir: dir, ExtraDir: extra, Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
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
