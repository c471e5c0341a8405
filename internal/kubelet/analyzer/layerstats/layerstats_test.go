package layerstats

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestIsDue(t *testing.T) {
	const used = 10 << 30
	for name, tc := range map[string]struct {
		files       uint64
		age         time.Duration
		before, now containerState
		diskUsed    uint64
		want        bool
	}{
		"a small layer, just measured":       {10, time.Second, stateRunning, stateRunning, used, false},
		"a small layer, at the next reading": {10, 8 * time.Second, stateRunning, stateRunning, used, true},
		"a large layer rests":                {100_000, 16 * time.Minute, stateRunning, stateRunning, used + 1<<20, false},
		"but not forever":                    {100_000, 17 * time.Minute, stateRunning, stateRunning, used, true},
		"nor does a huge one":                {10_000_000, 30 * time.Minute, stateRunning, stateRunning, used, true},
		"the disk has filled":                {100_000, time.Minute, stateRunning, stateRunning, used + significantChange, true},
		"the disk has emptied":               {100_000, time.Minute, stateRunning, stateRunning, used - significantChange, true},
		"the container has exited":           {100_000, time.Second, stateRunning, stateExited, used, true},
		"an image's layer":                   {10, 24 * time.Hour, stateUnknown, stateUnknown, 0, false},
		"a running container's pod is gone":  {10, time.Second, stateRunning, stateUnknown, used, true},
		"an exited container's pod is gone":  {10, time.Hour, stateExited, stateUnknown, used, false},
	} {
		at := time.Now()
		m := measurement{inodes: tc.files, began: at, ended: at, state: tc.before, diskUsed: used}
		if got := m.isDue(at.Add(tc.age), tc.now, tc.diskUsed); got != tc.want {
			t.Errorf("%s: due = %v, want %v", name, got, tc.want)
		}
	}
}

// snapshotter has layers whose files take one byte each.
type snapshotter struct {
	mu    sync.Mutex
	files map[string]uint64
	delay time.Duration
	err   error
	walks int
}

func (s *snapshotter) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *snapshotter) Snapshots(context.Context) ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.files)), nil
}

func (s *snapshotter) SnapshotUsage(ctx context.Context, key string) (bytes, inodes uint64, err error) {
	s.mu.Lock()
	s.walks++
	files, delay, err := s.files[key], s.delay, s.err
	s.mu.Unlock()
	select {
	case <-time.After(delay):
		return files, files, err
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
}

func start(t *testing.T, s *snapshotter) *Meter {
	t.Helper()
	m := New(s, new(walks.Scheduler), slog.New(slog.DiscardHandler))
	var running sync.WaitGroup
	running.Go(func() { _ = m.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return m
}

func update(t *testing.T, m *Meter) {
	t.Helper()
	if err := m.Update(t.Context(), map[string]bool{"app": true}, nil, 0, time.Second); err != nil {
		t.Fatal(err)
	}
}

func usedBy(m *Meter, container string) uint64 {
	if layer, ok := m.Layer(container); ok {
		return *layer.UsedBytes
	}
	return 0
}

func TestUntouchedFilesAreRarelyWalked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &snapshotter{files: map[string]uint64{"image": 7, "app": 100_000}}
		m := start(t, s)
		for range 60 {
			update(t, m)
			time.Sleep(time.Minute)
		}
		if s.walks != 1+4 {
			t.Errorf("%d walks in an hour, want one of the image and four of the container", s.walks)
		}
		if bytes, _, ok := m.Total(); bytes != 100_007 || !ok {
			t.Errorf("total = %d, %v", bytes, ok)
		}

		s.set(func() { s.files = map[string]uint64{"app": 200_000} })
		m.Refresh(t.Context(), []string{"app"}, time.Second)
		if got := usedBy(m, "app"); got != 200_000 {
			t.Errorf("after a refresh: %d bytes", got)
		}
		update(t, m)
		if bytes, _, _ := m.Total(); bytes != 200_000 {
			t.Errorf("total without the image = %d", bytes)
		}
	})
}

func TestSlowWalkContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &snapshotter{files: map[string]uint64{"app": 5}, delay: time.Minute}
		m := start(t, s)
		began := time.Now()
		update(t, m)
		m.Refresh(t.Context(), []string{"app"}, time.Second)
		if waited := time.Since(began); waited != 2*time.Second {
			t.Errorf("two calls waited for %v, want their timeouts", waited)
		}
		if _, _, ok := m.Total(); ok || !m.MeasuringSince("app").Equal(began) {
			t.Errorf("during the first walk: total known = %v, measuring since %v", ok, m.MeasuringSince("app"))
		}

		time.Sleep(time.Minute)
		switch layer, ok := m.Layer("app"); {
		case !ok:
			t.Error("the layer has no result")
		case !layer.Time.Time.Equal(began):
			t.Errorf("the result has the time %v, want the start of its walk, %v", layer.Time, began)
		case s.walks != 1:
			t.Errorf("walks: got %v, want 1", s.walks)
		}
		time.Sleep(time.Minute)
		update(t, m) // Run cancels this walk
	})
}

func TestFailureRetainsLastMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &snapshotter{files: map[string]uint64{"app": 5}}
		m := start(t, s)
		update(t, m)
		began := time.Now()
		s.set(func() { s.err = errors.New("broken") })
		time.Sleep(time.Minute)
		update(t, m)
		if layer, ok := m.Layer("app"); !ok || !layer.Time.Time.Equal(began) {
			t.Errorf("got %+v, want the measurement before the error", layer)
		}
	})
}

func TestExitOfContainerNeverSeenRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &snapshotter{files: map[string]uint64{"crasher": 5}}
		m := start(t, s)
		update(t, m)
		s.set(func() { s.files["crasher"] = 200 })
		for range 3 {
			if err := m.Update(t.Context(), nil, map[string]bool{"crasher": true}, 0, time.Second); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour)
		}
		if got := usedBy(m, "crasher"); got != 200 || s.walks != 2 {
			t.Errorf("%d bytes after %d walks, want 200 after 2", got, s.walks)
		}
	})
}

// silentSnapshotter never responds to a request for its layers.
type silentSnapshotter struct{ *snapshotter }

func (silentSnapshotter) Snapshots(ctx context.Context) ([]string, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// The stats collector gives Update no deadline, and starts no other until it has returned.
func TestLostListEndsTheUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(silentSnapshotter{}, new(walks.Scheduler), slog.New(slog.DiscardHandler))
		if err := m.Update(t.Context(), nil, nil, 0, time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

func TestUnmeasurableLayerIsNotPending(t *testing.T) {
	for name, tc := range map[string]struct {
		delay   time.Duration
		err     error
		pending bool
	}{
		"the last walk succeeded":    {7 * time.Second, nil, true},
		"the last walk failed":       {7 * time.Second, errors.New("file name too long"), false},
		"the last walk was too slow": {61 * time.Second, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := start(t, &snapshotter{delay: tc.delay, err: tc.err})
				m.Refresh(t.Context(), []string{"app"}, time.Hour)
				time.Sleep(roundPeriod)
				m.Refresh(t.Context(), []string{"app"}, time.Second)
				if got := !m.MeasuringSince("app").IsZero(); got != tc.pending {
					t.Errorf("pending = %v, want %v", got, tc.pending)
				}
			})
		})
	}
}
