package volumestats

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

// refresh calls Refresh and returns how long it took.
func refresh(t *testing.T, a *Analyzer, pods ...*v1.Pod) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	started := time.Now()
	a.Refresh(ctx, 5*time.Second, pods...)
	return time.Since(started)
}

// Refresh yields current stats, reuses recent measurements, and measures only the given pods.
func TestRefresh(t *testing.T) {
	for name, period := range map[string]time.Duration{"on": 0, "off": -1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				p := pod("u", "v", "late", "memory")
				p.Spec.Volumes[2].EmptyDir.Medium = v1.StorageMediumMemory
				w.pods, w.hidden["/u/late"], w.takes = []*v1.Pod{p, pod("o", "v")}, true, 100*time.Millisecond
				cfg := w.config()
				cfg.Period = period
				a, stop := run(t, cfg)
				defer stop()
				advance(20 * time.Second)
				w.set(func() { w.calls = nil })
				if took := refresh(t, a, p); took != 100*time.Millisecond {
					t.Errorf("it took %v, want as long as one measurement", took)
				}
				switch got := a.Volumes(p); {
				case len(got) == 0:
					t.Error("no volume has stats")
				case got[0].Name != "v":
					t.Errorf("the first volume: got %q, want v", got[0].Name)
				case got[0].Stale:
					t.Error("the stats are stale")
				case time.Since(got[0].Time) != 0:
					t.Errorf("the age of the stats: got %v, want 0", time.Since(got[0].Time))
				}
				advance(4 * time.Second)
				if took := refresh(t, a, p); took != 0 {
					t.Errorf("with stats that are new it took %v", took)
				}
				advance(2 * time.Second)
				refresh(t, a, p)
				w.set(func() {
					if diff := cmp.Diff(w.calls, []string{"/u/v", "/u/v"}); diff != "" {
						t.Errorf("measured (-got +want):\n%s", diff)
					}
				})
				advance(time.Hour)
				if n := w.count("/o/v"); (n > 0) != (period == 0) {
					t.Errorf("another pod was measured %d times", n)
				}
			})
		})
	}
}

// A slow volume is not measured for every Refresh, and its stats remain valid for longer.
func TestRefreshSlowVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p := pod("u", "big")
		w.pods, w.takes = []*v1.Pod{p}, 30*time.Second
		a, stop := run(t, w.config())
		defer stop()
		advance(time.Minute)
		for range 6 * 60 {
			refresh(t, a, p)
			if got := a.Volumes(p); len(got) != 1 || got[0].Stale {
				t.Fatalf("volumes %+v, want valid stats", got)
			}
			advance(10 * time.Second)
		}
		if n := w.count("/u/big"); n < 9 || n > 13 {
			t.Errorf("%d walks of 30 s in an hour, want a tenth of the time", n)
		}
	})
}

// A walk that exceeds the timeout may finish, is eventually cancelled, and does not delay other
// volumes.
func TestWalkLongerThanTimeout(t *testing.T) {
	for name, test := range map[string]struct {
		takes time.Duration
		known bool
	}{
		"ten minutes": {10 * time.Minute, true},
		"too much":    {time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				p, other := pod("u", "big"), pod("o", "v")
				w.pods, w.takes = []*v1.Pod{p}, test.takes
				cfg := w.config()
				a, stop := run(t, cfg)
				defer stop()
				advance(time.Second)
				w.set(func() { w.pods, w.takes = append(w.pods, other), 0 })
				advance(4 * time.Minute)
				if n := w.count("/o/v"); n == 0 {
					t.Error("another volume waits for it")
				}
				advance(20 * time.Minute)
				if got := a.Volumes(p); (len(got) == 1 && !got[0].Stale) != test.known {
					t.Errorf("volumes %+v, want stats: %v", got, test.known)
				}
				for range 30 {
					refresh(t, a, p)
					advance(10 * time.Second)
				}
				if n := w.count("/u/big"); n != 1 {
					t.Errorf("%d counts in half an hour", n)
				}
			})
		})
	}
}

// Refresh does not wait for a volume that hangs, fails or is gone.
func TestRefreshReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		bad, hung, gone, other := pod("bad", "v"), pod("hung", "v"), pod("gone", "v"), pod("o", "v")
		hang := make(chan struct{})
		w.pods, w.fail["/bad/v"], w.hang["/hung/v"] = []*v1.Pod{bad, hung, other}, errors.New("input/output error"), hang
		cfg := w.config()
		cfg.Timeout = 3 * time.Second
		a, stop := run(t, cfg)
		defer stop()
		defer close(hang)
		advance(time.Second)
		if took := refresh(t, a, bad, gone, other); took != 0 {
			t.Errorf("one that fails and one that is gone took %v", took)
		}
		if took := refresh(t, a, hung); took != 2*time.Second {
			t.Errorf("one that hangs took %v, want what is left of its deadline", took)
		}
		if took := refresh(t, a, hung); took != 0 {
			t.Errorf("the second time it took %v", took)
		}
		if n := w.count("/hung/v"); n != 1 {
			t.Errorf("%d attempts on the hung volume", n)
		}
	})
}

func TestHungVolumesDelayNoLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		media, limited := pod("media", "a", "b", "c", "d", "e", "f", "g", "h"), pod("limited", "v")
		w.pods = []*v1.Pod{media, limited}
		hang := make(chan struct{})
		defer close(hang)
		for _, v := range media.Spec.Volumes {
			w.hang["/media/"+v.Name] = hang
		}
		a, stop := run(t, w.config())
		defer stop()
		advance(10 * time.Second)
		if took := refresh(t, a, limited); took != 0 || w.count("/limited/v") != 2 {
			t.Errorf("%d measurements after %v, want the second at once", w.count("/limited/v"), took)
		}
	})
}
