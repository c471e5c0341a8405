package volumestats

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
)

func TestUnmountedVolumeKeepsItsLastUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.pods = []*v1.Pod{pod("uid", "v")}
		cfg := w.config()
		cfg.Period = time.Minute
		a, stop := run(t, cfg)
		defer stop()
		advance(0)
		first := a.Volumes(w.pods[0])[0]

		w.set(func() { w.hidden["/uid/v"] = true })
		advance(2 * cfg.Period)
		if got := w.count("/uid/v"); got != 1 {
			t.Errorf("got %d measurements, want none after the first", got)
		}
		if got := a.Volumes(w.pods[0])[0]; !got.Stale || !got.Time.Equal(first.Time) {
			t.Errorf("got %+v, want the first measurement, marked as stale", got)
		}

		// The volume returns, and is unmounted again while it is being measured.
		release := make(chan struct{})
		w.set(func() { w.hidden["/uid/v"], w.hang["/uid/v"] = false, release })
		advance(2 * cfg.Period)
		w.set(func() { w.hidden["/uid/v"] = true })
		close(release)
		advance(0)
		if got := a.Volumes(w.pods[0])[0]; !got.Time.Equal(first.Time) {
			t.Errorf("got %+v, want the first measurement", got)
		}

		w.set(func() { w.hidden["/uid/v"] = false })
		advance(2 * cfg.Period)
		if got := a.Volumes(w.pods[0])[0]; got.Stale {
			t.Errorf("got %+v, want a new measurement", got)
		}
	})
}
