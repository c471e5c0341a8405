package freezer

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// A world is a node with running pods and their cgroups.
type world struct {
	*Freezer

	mu                  sync.Mutex
	pods                []*v1.Pod
	frozen, terminating sets.Set[types.UID]
}

func newWorld(pods ...*v1.Pod) *world {
	w := &world{pods: pods, frozen: sets.New[types.UID](), terminating: sets.New[types.UID]()}
	w.Freezer = New(Config{
		Cgroups: w,
		Pods: func() (pods []*v1.Pod) {
			w.locked(func() { pods = slices.Clone(w.pods) })
			return pods
		},
		Terminating: func(uid types.UID) (is bool) {
			w.locked(func() { is = w.terminating.Has(uid) })
			return is
		},
		Log: slog.New(slog.DiscardHandler),
	})
	return w
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) Freeze(_ context.Context, uid types.UID) error {
	w.locked(func() { w.frozen.Insert(uid) })
	return nil
}

func (w *world) Thaw(uid types.UID) error {
	w.locked(func() { w.frozen.Delete(uid) })
	return nil
}

func (w *world) ThawAll(context.Context) error {
	w.locked(func() { w.frozen.Clear() })
	return nil
}

func (*world) HasProcesses(types.UID) (bool, error) { return true, nil }

func (w *world) wantFrozen(t *testing.T, want ...types.UID) {
	t.Helper()
	synctest.Wait()
	var got []types.UID
	w.locked(func() { got = sets.List(w.frozen) })
	if !slices.Equal(got, want) {
		t.Errorf("frozen pods: got %v, want %v", got, want)
	}
}

// lock takes a lock, and returns the function that ends it.
func (w *world) lock(ctx context.Context, r Request) (end func() error) {
	done, result := make(chan struct{}), make(chan error, 1)
	go func() {
		result <- w.WithLock(ctx, r, func(ctx context.Context, _ []*v1.Pod) {
			select {
			case <-done:
			case <-ctx.Done():
			}
		})
	}()
	synctest.Wait()
	return func() error {
		close(done)
		return <-result
	}
}

func pod(name string, claims ...string) *v1.Pod {
	p := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)}}
	for _, claim := range claims {
		source := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		p.Spec.Volumes = append(p.Spec.Volumes, v1.Volume{VolumeSource: source})
	}
	return p
}

func TestOverlappingLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(pod("both", "a", "b"), pod("one", "a"), pod("other", "c"))
		before := time.Now()
		endA, endB := w.lock(t.Context(), Request{Claim: "ns/a"}), w.lock(t.Context(), Request{Claim: "ns/b"})
		if err := w.lock(t.Context(), Request{Claim: "ns/a"})(); err == nil {
			t.Error("a claim was locked twice")
		}
		if err := w.lock(t.Context(), Request{Claim: "ns/c", Exclusive: true})(); !errors.Is(err, ErrInUse) {
			t.Errorf("an exclusive lock: got %v, want ErrInUse", err)
		}
		w.wantFrozen(t, "both", "one")
		time.Sleep(time.Second)
		if err := endA(); err != nil {
			t.Error(err)
		}
		w.wantFrozen(t, "both")
		if err := endB(); err != nil {
			t.Error(err)
		}
		w.wantFrozen(t)
		if !w.FrozenSince("one", before) || w.FrozenSince("one", time.Now()) || w.FrozenSince("other", before) {
			t.Error("FrozenSince must be true only for a time span that overlaps the pod's freeze")
		}
	})
}

func TestNewPodWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		end := w.lock(t.Context(), Request{Claim: "ns/a", Exclusive: true})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := w.WaitForClaims(ctx, pod("new", "b", "a")); err == nil || !strings.Contains(err.Error(), "ns/a") {
			t.Errorf("during the lock: got %v", err)
		}
		started := make(chan error)
		go func() { started <- w.WaitForClaims(t.Context(), pod("new", "a")) }()
		synctest.Wait()
		if err := end(); err != nil {
			t.Error(err)
		}
		if err := <-started; err != nil {
			t.Error(err)
		}
	})
}

func TestLockThatKeepsPodsRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(pod("db", "a"))
		end := w.lock(t.Context(), Request{Claim: "ns/a", KeepRunning: true})
		w.wantFrozen(t)
		if err := w.lock(t.Context(), Request{Claim: "ns/a"})(); err == nil {
			t.Error("a backup has got the claim")
		}
		if err := end(); err != nil {
			t.Error(err)
		}
	})
}

func TestTerminationEndsTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(pod("db", "a"), pod("reader", "a"))
		end := w.lock(t.Context(), Request{Claim: "ns/a"})
		if err := w.Release(t.Context(), pod("db", "a")); err != nil {
			t.Fatal(err)
		}
		w.wantFrozen(t)
		if err := end(); err == nil || !strings.Contains(err.Error(), "pod db") {
			t.Errorf("got %v, want an error that names the pod", err)
		}
	})
}

func TestLockWaitsForTermination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(pod("old", "a"), pod("new", "a"))
		w.terminating.Insert("old")
		end := w.lock(t.Context(), Request{Claim: "ns/a"})
		w.wantFrozen(t)
		w.locked(func() { w.pods = w.pods[1:] })
		time.Sleep(time.Second)
		w.wantFrozen(t, "new")
		if err := end(); err != nil {
			t.Error(err)
		}
	})
}
