package volumestats

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
)

// An eviction needs the emptyDirs as they are now. Claims, which may be far larger, keep their rest.
func TestRefreshOfWritesBeforeATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p := pod("u", "scratch", "claim")
		p.Spec.Volumes[1].VolumeSource = v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}
		w.pods, w.takes = []*v1.Pod{p}, 3*time.Second
		cfg := w.config()
		cfg.Period = time.Hour
		var expired time.Time
		cfg.ExpireWalks = func(t time.Time) { expired = t }
		longAgo := time.Now().Add(-time.Hour)
		a, stop := run(t, cfg)
		defer stop()
		wantMeasured := func(when string, want ...string) {
			t.Helper()
			w.set(func() {
				if slices.Sort(w.calls); !slices.Equal(w.calls, want) {
					t.Errorf("%s: measured %q, want %q", when, w.calls, want)
				}
				w.calls = nil
			})
		}
		advance(10 * time.Second)
		wantMeasured("at the start", "/u/claim", "/u/scratch")

		a.RefreshSince(t.Context(), time.Now(), p)
		wantMeasured("RefreshSince", "/u/scratch")
		a.RefreshPersistent(t.Context(), time.Now(), p)
		wantMeasured("RefreshPersistent during the rest")

		advance(time.Minute)
		a.RefreshSince(t.Context(), longAgo, p)
		a.RefreshPersistent(t.Context(), longAgo, p)
		wantMeasured("for a time before the last measurements")

		now := time.Now()
		a.RefreshPersistent(t.Context(), now, p)
		wantMeasured("RefreshPersistent after the rest", "/u/claim")
		if !expired.Equal(now) {
			t.Errorf("the walks before %v have expired, want those before %v", expired, now)
		}
	})
}
