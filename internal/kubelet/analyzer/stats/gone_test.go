package stats

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
)

// A deleted pod leaves no series or cache entry behind.
func TestGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		var gone atomic.Bool
		cfg := w.config()
		registry := prometheus.NewPedanticRegistry()
		cfg.Metrics = registry
		cfg.Pods = func() []*v1.Pod {
			if gone.Load() {
				return nil
			}
			return w.Pods()
		}
		c, stop := run(t, cfg)
		defer stop()
		last(t, c)
		const claims, volumes = "kubelet_volume_stats_used_bytes", "holdfast_volume_used_bytes"
		if all := names(t, registry); !slices.Contains(all, claims) || !slices.Contains(all, volumes) {
			t.Fatalf("series %v", all)
		}
		gone.Store(true)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if all := names(t, registry); slices.Contains(all, claims) || slices.Contains(all, volumes) {
			t.Errorf("series of a pod that is gone: %v", all)
		}
		if pods := last(t, c).Summary.Pods; len(pods) != 0 {
			t.Errorf("the Summary has %+v", pods)
		}
	})
}

// A container that has not started has no start time, rather than 1970 or earlier.
func TestStartTime(t *testing.T) {
	for name, test := range map[string]struct {
		at   time.Time
		want bool
	}{
		"a start":                      {time.Unix(1_600_000_000, 0), true},
		"none":                         {time.Time{}, false},
		"what a runtime says for none": {time.Unix(0, 0), false},
		"a clock that was not set":     {time.Unix(-5, 0), false},
	} {
		switch got := startTime(test.at); {
		case got.IsZero() == test.want:
			t.Errorf("%s: got %v, want a time: %t", name, got, test.want)
		case test.want && !got.Time.Equal(test.at):
			t.Errorf("%s: got %v, want %v", name, got, test.at)
		}
	}
}
