package syncloop

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// TestAdoptsRunningPods checks that a starting kubelet skips admission for running pods, both API
// and static ones, even if only their sandbox is running.
func TestAdoptsRunningPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sandboxOnly := observed.Pod{
			UID: "c", Namespace: "default", Name: "crashing",
			Sandboxes: []observed.Sandbox{{State: observed.Running}}, Containers: []observed.Container{{Name: "c", State: observed.Exited}},
		}
		w := newWorld(t, has("s", "web", observed.Running), has("a", "db", observed.Running), sandboxOnly)
		w.rejections = map[string]string{"web": "no", "db": "no", "crashing": "no", "new": "no"}
		w.Deliver(t.Context(), "api", []*v1.Pod{pod("a", "db"), pod("c", "crashing"), pod("n", "new"), mirror("m", "web", "s")})
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web")})
		synctest.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.pendingAdmission) != 1 || w.pendingAdmission[0] != "n" {
			t.Errorf("admission ran for %v, want only the new pods", w.pendingAdmission)
		}
		for _, uid := range []string{"s", "a", "c"} {
			if info := w.infos[pod(uid, "").UID]; info.Pod == nil {
				t.Errorf("%s has no worker", uid)
			}
		}
	})
}

// sized builds an API pod whose container requests the given memory.
func sized(version, memory string, change func(*v1.Pod)) *v1.Pod {
	p := pod("a", "db")
	p.ResourceVersion = version
	p.Spec.Containers = []v1.Container{{Name: "c", Resources: memoryOf(memory)}}
	if change != nil {
		change(p)
	}
	return p
}

func memoryOf(memory string) v1.ResourceRequirements {
	list := v1.ResourceList{v1.ResourceMemory: resource.MustParse(memory)}
	return v1.ResourceRequirements{Requests: list, Limits: list}
}

func (w *world) wantMemory(want string) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	given := w.infos["a"].Pod
	w.mu.Unlock()
	seen, _ := w.PodByUID("a")
	for who, p := range map[string]*v1.Pod{"the worker": given, "others": seen} {
		if got := p.Spec.Containers[0].Resources.Limits.Memory().String(); got != want {
			w.t.Errorf("%s: got %s, want %s", who, got, want)
		}
	}
}

func (w *world) wantEvents(want ...string) {
	w.t.Helper()
	synctest.Wait()
	for _, e := range want {
		select {
		case got := <-w.recorder.Events:
			if got != e {
				w.t.Errorf("event %q, want %q", got, e)
			}
		default:
			w.t.Errorf("no event %q", e)
		}
	}
	if n := len(w.recorder.Events); n > 0 {
		w.t.Errorf("%d more events, such as %q", n, <-w.recorder.Events)
	}
}

// pending returns the pending resize reported for a pod.
func (w *world) pending() string {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.resize == nil {
		return ""
	}
	return w.resize.Reason + ": " + w.resize.Message
}

// wantSteps checks the sequence of worker updates and pending-resize reports.
func (w *world) wantSteps(want ...string) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if diff := cmp.Diff(w.steps, want); diff != "" {
		w.t.Errorf("steps: got -, want +:\n%s", diff)
	}
	w.steps = nil
}

func wantsMemory(version, memory string, generation int64) *v1.Pod {
	return sized(version, memory, func(p *v1.Pod) { p.Generation = generation })
}

// TestResize checks that a resize is admitted if it fits, and is otherwise reported once per change
// for as long as it is deferred.
func TestResize(t *testing.T) {
	resources := func(memory string, generation int) string {
		return fmt.Sprintf(`{"containers":[{"name":"c","resources":{"limits":{"memory":%q},"requests":{"memory":%[1]q}}}],"generation":%d`, memory, generation)
	}
	started := func(memory string, generation int) string {
		return "Normal ResizeStarted Pod resize started: " + resources(memory, generation) + "}"
	}
	deferred := func(memory string, generation int, why string) string {
		return fmt.Sprintf(`Warning ResizeDeferred Pod resize Deferred: %s,"error":%q}`, resources(memory, generation), why)
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		ctx := t.Context()
		give := func(p *v1.Pod, others ...*v1.Pod) { w.Deliver(ctx, "api", append(others, p)) }
		w.Deliver(ctx, "file", nil)
		give(wantsMemory("1", "64Mi", 1))
		w.wantMemory("64Mi")
		give(wantsMemory("2", "1Gi", 2))
		w.wantMemory("1Gi")
		w.wantEvents(started("1Gi", 2))

		w.mu.Lock()
		w.rejections = map[string]string{"db": "alone"}
		w.mu.Unlock()
		other := pod("o", "other")
		give(wantsMemory("3", "2Gi", 3), other)
		w.wantMemory("1Gi")
		w.wantEvents(deferred("2Gi", 3, "beside other"))
		if got, want := w.pending(), "Deferred: beside other"; got != want {
			t.Errorf("pending: got %q, want %q", got, want)
		}
		if got := w.Problems(); len(got) != 1 || got[0].Object.String() != "Pod default/db" || got[0].Message != "resize deferred: beside other" {
			t.Errorf("problems: %v", got)
		}
		give(sized("4", "2Gi", func(p *v1.Pod) { p.Generation, p.Status.Phase = 3, v1.PodRunning }), other)
		w.wantMemory("1Gi")
		w.wantEvents()
		give(wantsMemory("5", "3Gi", 4), other)
		w.wantEvents(deferred("3Gi", 4, "beside other"))
		give(wantsMemory("6", "1Gi", 5), other) // reverted
		w.wantMemory("1Gi")
		if got := w.Problems(); len(got) != 0 || w.pending() != "" {
			t.Errorf("problems: %v, pending %q", got, w.pending())
		}
		give(wantsMemory("7", "2Gi", 6), other)
		w.wantEvents(deferred("2Gi", 6, "beside other"))
		give(wantsMemory("7", "2Gi", 6)) // the other pod is removed
		w.mu.Lock()
		w.infos = map[types.UID]lifecycle.Info{"a": w.infos["a"]}
		w.mu.Unlock()
		time.Sleep(3 * time.Second) // housekeeping
		w.wantMemory("2Gi")
		w.wantEvents(started("2Gi", 6))
		if got := w.pending(); got != "" {
			t.Errorf("pending: %q", got)
		}
	})
}

// TestUnsettledResize checks that no worker gets a new generation with the old resources before the
// resize is reported as pending, which would look like a completed resize.
func TestUnsettledResize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		give := func(p *v1.Pod, others ...*v1.Pod) { w.Deliver(t.Context(), "api", append(others, p)) }
		w.Deliver(t.Context(), "file", nil)
		give(wantsMemory("1", "64Mi", 1))
		w.wantSteps("1 with 64Mi")
		give(wantsMemory("2", "1Gi", 2))
		w.wantSteps("1 with 64Mi", "2 with 1Gi")
		w.mu.Lock()
		w.rejections = map[string]string{"db": "alone"}
		w.mu.Unlock()
		give(wantsMemory("3", "2Gi", 3), pod("o", "other"))
		w.wantSteps("2 with 1Gi", "3 waits", "3 with 1Gi")
		give(sized("4", "2Gi", func(p *v1.Pod) { p.Generation, p.Labels = 3, map[string]string{"new": "label"} }), pod("o", "other"))
		w.wantSteps("3 with 1Gi")
		give(wantsMemory("5", "1Gi", 4), pod("o", "other"))
		w.wantSteps("4 with 1Gi")
	})
}

// TestResizeWaitsForAllSources checks that capacity is allocated only once all pods that may need
// it are known.
func TestResizeWaitsForAllSources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("1", "64Mi", 1)})
		w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("2", "1Gi", 2)})
		w.wantMemory("64Mi")
		w.wantEvents()
		w.Deliver(t.Context(), "file", nil)
		w.wantMemory("1Gi")
	})
}

// TestResizeOrder checks that resizes that do not grow come first, then those of higher priority.
func TestResizeOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		version := 0
		all := func(sizes map[string]string) []*v1.Pod {
			var pods []*v1.Pod
			for name, memory := range sizes {
				version++
				p := pod(name, name)
				p.ResourceVersion = fmt.Sprint(version)
				p.Spec.Containers = []v1.Container{{Name: "c", Resources: v1.ResourceRequirements{Requests: memoryOf(memory).Limits}}}
				if name == "important" {
					p.Spec.Priority = new(int32(1000))
				}
				pods = append(pods, p)
			}
			return pods
		}
		w.Deliver(t.Context(), "api", all(map[string]string{"plain": "1Gi", "important": "1Gi", "shrinks": "1Gi"}))
		w.Deliver(t.Context(), "api", all(map[string]string{"plain": "2Gi", "important": "2Gi", "shrinks": "512Mi"}))
		synctest.Wait()
		w.mu.Lock()
		w.pendingAdmission = nil
		w.mu.Unlock()
		w.Deliver(t.Context(), "file", nil)
		synctest.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		if diff := cmp.Diff(w.pendingAdmission, []types.UID{"shrinks", "important", "plain"}); diff != "" {
			t.Errorf("order: got -, want +:\n%s", diff)
		}
	})
}

// TestResizeBeforeARestart checks that a new kubelet keeps the previous allocation until the resize
// is admitted, also for a pod that does not run.
func TestResizeBeforeARestart(t *testing.T) {
	resized := func() *v1.Pod {
		return sized("2", "1Gi", func(p *v1.Pod) {
			p.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", Resources: new(memoryOf("64Mi"))}}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("a", "db", observed.Running))
		w.rejections = map[string]string{"db": "alone"}
		w.Deliver(t.Context(), "api", []*v1.Pod{resized(), pod("o", "other")})
		w.Deliver(t.Context(), "file", nil)
		w.wantMemory("64Mi")
		if got, want := w.pending(), "Deferred: beside other"; got != want {
			t.Errorf("pending: got %q, want %q", got, want)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("a", "db", observed.Exited))
		w.Deliver(t.Context(), "api", []*v1.Pod{resized()})
		w.wantMemory("64Mi")
		w.Deliver(t.Context(), "file", nil)
		w.wantMemory("1Gi")
	})
}

// A pod may have been shrunk because its host has come back with less memory.
func TestShrinkBeforeAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("a", "db", observed.Exited))
		w.Deliver(t.Context(), "api", []*v1.Pod{sized("2", "64Mi", func(p *v1.Pod) {
			p.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", Resources: new(memoryOf("1Gi"))}}
		})})
		w.wantMemory("64Mi")
		w.wantEvents()
	})
}

// A resize that did not fit before a reboot must not get its pod rejected afterwards.
func TestDeferredResizeBeforeAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("a", "db", observed.Exited))
		w.Deliver(t.Context(), "api", []*v1.Pod{sized("2", "1Gi", func(p *v1.Pod) {
			p.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", Resources: new(memoryOf("64Mi"))}}
			p.Status.Conditions = []v1.PodCondition{{Type: v1.PodResizePending, Status: v1.ConditionTrue}}
		})})
		w.wantMemory("64Mi")
		w.Deliver(t.Context(), "file", nil)
		w.wantMemory("1Gi") // It fits by now.
	})
}

func TestSchedulerEvaluatesAResizeAgain(t *testing.T) {
	for why, want := range map[string]int32{"OutOfmemory": 1, "NodeShutdown": 0} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			wantRemovals := func(want int32) {
				t.Helper()
				synctest.Wait()
				if got := w.evaluationsRemoved.Load(); got != want {
					t.Errorf("%s: got %d removals, want %d", why, got, want)
				}
			}
			w.Deliver(t.Context(), "file", nil)
			w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("1", "64Mi", 1)})
			w.wantMemory("64Mi")
			w.mu.Lock()
			w.rejections = map[string]string{"db": why}
			w.mu.Unlock()
			w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("2", "1Gi", 2)})
			wantRemovals(0)

			evaluated := wantsMemory("3", "1Gi", 2)
			evaluated.Status.Conditions = []v1.PodCondition{{Type: "SchedulerEvaluationCompleted", Status: v1.ConditionTrue, Reason: "DeferredPodResize"}}
			w.Deliver(t.Context(), "api", []*v1.Pod{evaluated})
			wantRemovals(want)
			time.Sleep(evaluationBackoff - time.Second)
			wantRemovals(want)
			time.Sleep(evaluationBackoff / 2)
			wantRemovals(2 * want)
		})
	}
}

func TestResizePreemptsNoPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.Deliver(t.Context(), "file", nil)
		w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("1", "64Mi", 1), pod("o", "other")})
		w.wantMemory("64Mi")
		w.mu.Lock()
		w.rejections, w.log = map[string]string{"db": "victims"}, nil
		w.mu.Unlock()
		w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("2", "1Gi", 2), pod("o", "other")})
		w.wantDone("observe a", "update a", "update a")
		w.wantMemory("64Mi")
	})
}

// The admission of a new pod also waits for its devices, which a resize does not change.
func TestResizeHasItsOwnAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("a", "db", observed.Running))
		synctest.Wait()
		w.cfg.Admit = func(*v1.Pod, []*v1.Pod) Verdict { return Verdict{Wait: true} }
		w.rejections = map[string]string{"db": "OutOfmemory"}
		w.Deliver(t.Context(), "file", nil)
		w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("1", "64Mi", 1)})
		w.Deliver(t.Context(), "api", []*v1.Pod{wantsMemory("2", "1Gi", 2)})
		w.wantMemory("64Mi")
	})
}
