package syncloop

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// TestStaticPodsWhileTheAPIIsSilent checks that one source's pods are added and removed although
// another has never reported, and that nothing else is removed meanwhile: orphans, directories,
// statuses and mirror pods.
func TestStaticPodsWhileTheAPIIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("s", "web", observed.Running), has("a", "db", observed.Running), has("x", "old", observed.Exited))
		w.stored["a"] = v1.PodStatus{}
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web")})
		w.want("create s", "mirrors [static s] false")
		w.Deliver(t.Context(), "file", nil)
		w.want("remove s", "mirrors [ending s] false")
		w.end("s")
		time.Sleep(time.Hour)
		w.want("mirrors [] false")
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web")}) // the same again
		w.want("create s", "mirrors [static s] false")
		w.Deliver(t.Context(), "api", []*v1.Pod{pod("a", "db")})
		time.Sleep(2 * time.Second)
		w.want("observe a", "create a", "orphan x", "mirrors [static s] true", "sweep")
	})
}

// TestEditEndsTheOldPodFirst checks that the old static pod's removal is requested before its
// replacement is created, whatever the API does. The workers serialize pods of the same name.
func TestEditEndsTheOldPodFirst(t *testing.T) {
	for _, tt := range []struct {
		name string
		api  *desired.Delivery
		kind desired.Kind // of the edit
		seen bool
	}{
		{"the API is silent", nil, desired.Full, false},
		{"the API is silent, and the edit is a delta", nil, desired.Delta, false},
		{"the API has not responded, and its pods were restored", &desired.Delivery{Kind: desired.Restored}, desired.Full, false},
		{"the API has responded", &desired.Delivery{}, desired.Full, true},
		{"the API still has the old mirror", &desired.Delivery{Pods: []*v1.Pod{mirror("m", "web", "old")}}, desired.Full, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				if tt.api != nil {
					tt.api.Source = "api"
					w.Loop.Deliver(t.Context(), *tt.api)
				}
				w.Deliver(t.Context(), "file", []*v1.Pod{static("old", "web"), static("db", "db")})
				synctest.Wait()
				w.mu.Lock()
				w.log = nil
				w.mu.Unlock()
				edit := desired.Delivery{Source: "file", Kind: tt.kind, Pods: []*v1.Pod{static("new", "web")}}
				if tt.kind == desired.Full {
					edit.Pods = append(edit.Pods, static("db", "db"))
				} else {
					edit.Removed = []types.UID{"old"}
				}
				w.Loop.Deliver(t.Context(), edit)
				mirrors := ""
				if tt.api != nil && len(tt.api.Pods) > 0 {
					mirrors = "mirror m, "
				}
				w.want("remove old", "create new", fmt.Sprintf("mirrors [ending old, %sstatic db, static new] %v", mirrors, tt.seen))
			})
		})
	}
}

// TestRestored checks that restored pods start even if admission would now reject them, that their
// source does not count as seen, and that its first full set changes only what differs.
func TestRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("x", "old", observed.Exited))
		w.rejections = map[string]string{"db": "TooBig", "job": "TooBig", "new": "TooBig"}
		w.Deliver(t.Context(), "file", nil)
		w.Loop.Deliver(t.Context(), desired.Delivery{Source: "api", Kind: desired.Restored, Pods: []*v1.Pod{pod("a", "db"), pod("b", "job")}})
		time.Sleep(time.Minute)
		w.want("observe a", "create a", "observe b", "create b", "mirrors [] false")
		select {
		case <-w.Synced():
			t.Error("a source that was restored counts as seen")
		default:
		}
		emitted := pod("a", "db")
		emitted.ResourceVersion, emitted.Status.Phase = "2", v1.PodRunning
		w.Deliver(t.Context(), "api", []*v1.Pod{emitted, pod("n", "new")})
		w.want("remove b", "observe n", "reject n TooBig", "kill n", "observe a", "mirrors [] true")
		if diff := cmp.Diff(w.pendingAdmission, []types.UID{"n"}); diff != "" {
			t.Errorf("requested (-got +want):\n%s", diff)
		}
		time.Sleep(2 * time.Second)
		w.want("orphan x", "mirrors [] true", "sweep")
	})
}

// The status manager needs each list of the API, even one that changes no pod.
func TestEveryListIsObserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		pods := []*v1.Pod{pod("a", "db")}
		w.Deliver(t.Context(), "file", nil)
		w.Deliver(t.Context(), "api", pods)
		w.Loop.Deliver(t.Context(), desired.Delivery{Source: "api", Kind: desired.Delta, Pods: pods})
		w.Deliver(t.Context(), "api", pods)
		synctest.Wait()
		if diff := cmp.Diff([]int{1, 1}, w.listed); diff != "" {
			t.Errorf("sizes of the observed lists (-want +got):\n%s", diff)
		}
	})
}

// TestDeltaIsNotAFullSet checks that only a full set marks a source as seen.
func TestDeltaIsNotAFullSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("x", "old", observed.Exited))
		w.Deliver(t.Context(), "file", nil)
		w.Loop.Deliver(t.Context(), desired.Delivery{Source: "api", Kind: desired.Delta, Pods: []*v1.Pod{pod("a", "db")}})
		time.Sleep(time.Minute)
		w.want("observe a", "create a", "mirrors [] false")
		w.Deliver(t.Context(), "api", []*v1.Pod{pod("a", "db")})
		time.Sleep(2 * time.Second)
		w.want("orphan x", "mirrors [] true", "sweep")
		w.Loop.Deliver(t.Context(), desired.Delivery{Source: "api", Kind: desired.Delta, Removed: []types.UID{"a"}})
		w.want("remove a")
	})
}

// TestSourcesInParallel checks that three sources can deliver concurrently, and that each source's
// deliveries are applied in order.
func TestSourcesInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		deliver := func(source string) {
			for i := range 200 {
				d := desired.Delivery{Source: source, Pods: []*v1.Pod{static(fmt.Sprint(source, i), source)}}
				if i > 0 && i%2 == 0 {
					d.Kind, d.Removed = desired.Delta, []types.UID{types.UID(fmt.Sprint(source, i-1))}
				}
				if source == "api" {
					d.Pods[0].Annotations = nil
					d.Pods[0].ResourceVersion = fmt.Sprint(i)
				}
				w.Loop.Deliver(t.Context(), d)
				w.Pods()
			}
		}
		var wg sync.WaitGroup
		for _, source := range []string{"file", "http", "api"} {
			wg.Go(func() { deliver(source) })
		}
		wg.Wait()
		synctest.Wait()
		var names []string
		for _, p := range w.Pods() {
			names = append(names, string(p.UID))
		}
		if diff := cmp.Diff(names, []string{"api199", "file199", "http199"}); diff != "" {
			t.Errorf("in the end (-got +want):\n%s", diff)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		next := map[string]int{}
		for _, line := range w.log {
			for source, n := range next {
				if line == fmt.Sprintf("create %s%d", source, n) {
					next[source]++
				}
			}
			if source, ok := strings.CutSuffix(line, "0"); ok && slices.Contains([]string{"create file", "create http", "create api"}, source) {
				next[strings.TrimPrefix(source, "create ")] = 1
			}
		}
		if diff := cmp.Diff(next, map[string]int{"file": 200, "http": 200, "api": 200}); diff != "" {
			t.Errorf("created one after the other (-got +want):\n%s", diff)
		}
		select {
		case <-w.Synced():
		default:
			t.Error("not all sources count as seen")
		}
	})
}

// TestPublished checks that the incrementally updated list equals a rebuilt one, and that the old
// list is not modified.
func TestPublished(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		l := New(Config{})
		for range 40 {
			l.setPod(pod(fmt.Sprint(rnd.IntN(100)), fmt.Sprint(rnd.IntN(20))))
		}
		var list []*v1.Pod
		for range 30 {
			before := slices.Clone(list)
			next := published(list, l.pods, l.touched)
			l.touched = nil
			if !slices.Equal(list, before) {
				t.Fatalf("seed %d: the old list was changed", seed)
			}
			list = next
			want := published(nil, l.pods, []*v1.Pod{{}})
			if !slices.Equal(list, want) {
				t.Fatalf("seed %d: got %v, want %v", seed, list, want)
			}
			for range rnd.IntN(4) {
				uid := types.UID(fmt.Sprint(rnd.IntN(100)))
				switch p, what := l.pods[uid], rnd.IntN(3); {
				case p == nil:
					l.setPod(pod(string(uid), fmt.Sprint(rnd.IntN(20))))
				case what == 0:
					l.deletePod(p)
				case what == 1: // it comes back under another name
					l.deletePod(p)
					l.setPod(pod(string(uid), fmt.Sprint(rnd.IntN(20))))
				default:
					l.setPod(p.DeepCopy())
				}
			}
		}
	}
}

// TestRestartKeepsRunningPods checks that a running URL pod is not replaced by a file pod of the
// same name merely because the directory reports first.
func TestRestartKeepsRunningPods(t *testing.T) {
	for _, tt := range []struct {
		name string
		set  []*v1.Pod // of the URL
		want []string
	}{
		{"the URL still has it", []*v1.Pod{static("h", "web")}, []string{"create h", "mirrors [static h] false"}},
		{"the URL has it no more", nil, []string{"orphan h", "create s", "mirrors [static s] false"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				runs := has("h", "web", observed.Running)
				runs.Source, runs.Sandboxes = "http", []observed.Sandbox{{State: observed.Running}}
				w := newWorldOf(t, desired.New("file", "http", "api"), runs)
				w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web")})
				w.want() // it waits
				w.Deliver(t.Context(), "http", tt.set)
				w.want(tt.want...)
			})
		})
	}
}
