package podstatus

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
)

// restore returns a pod to an earlier state, and the API to that state's resource version.
func (f *fakeAPI) restore(p *v1.Pod) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pods[p.Namespace+"/"+p.Name] = p.DeepCopy()
	f.version = 101
}

func TestRestoreOfEtcd(t *testing.T) {
	const running = "patch web Running: <nil>"
	for name, beforeRestore := range map[string]func(w *world){
		"the watch has delivered the patch": func(w *world) { w.Observe(w.api.get("web")) },
		"the watch has missed the patch":    func(*world) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, pod(v1.RestartPolicyAlways, "a"))
				defer w.stop()
				snapshot := w.api.get("web")
				w.Observe(snapshot)
				w.Report(snapshot, nil, nil)
				w.wantCalls("patch web Pending: <nil>")
				w.Report(snapshot, seen("a:running"), nil)
				w.wantCalls(running)
				beforeRestore(w)

				w.api.restore(snapshot)
				w.ObserveList([]*v1.Pod{snapshot})
				w.wantCalls(running)
				w.ObserveList([]*v1.Pod{w.api.get("web")})
				w.wantCalls()
			})
		})
	}
}

func TestRestoreOfMirrorPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pod(v1.RestartPolicyAlways, "a", static)
		mirror := p.DeepCopy()
		mirror.UID = "mirror"
		w := newWorld(t, mirror)
		defer w.stop()
		snapshot := w.api.get("web")
		w.ObserveMirror(p, snapshot)
		w.Report(p, seen("a:running"), nil)
		w.wantCalls("patch web Running: <nil>")

		w.api.restore(snapshot)
		w.ObserveList([]*v1.Pod{snapshot})
		w.wantCalls("patch web Running: <nil>")
	})
}

func TestRestoreUndoesDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, pod(v1.RestartPolicyAlways, "a", deleting))
		defer w.stop()
		w.running.Store(false)
		snapshot := w.api.get("web")
		w.Observe(snapshot)
		w.SetTerminated(snapshot)
		synctest.Wait()

		w.api.restore(snapshot)
		w.ObserveList([]*v1.Pod{snapshot})
		synctest.Wait()
		if p := w.api.get("web"); p != nil {
			t.Errorf("the restored pod stays in the API, in the phase %q", p.Status.Phase)
		}
	})
}

// The response to a patch may be from before a restore, even if it arrives after the list.
func TestListDuringPatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, pod(v1.RestartPolicyAlways, "a"))
		defer w.stop()
		snapshot := w.api.get("web")
		w.Observe(snapshot)
		w.api.set(nil, time.Second)
		w.Report(snapshot, seen("a:running"), nil)
		synctest.Wait()
		w.ObserveList([]*v1.Pod{snapshot})
		time.Sleep(time.Minute)
		w.wantCalls("patch web Running: <nil>", "patch web Running: <nil>")
	})
}

func TestLaggingWatchRepeatsNoPatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, pod(v1.RestartPolicyAlways, "a"))
		defer w.stop()
		p := w.api.get("web")
		w.Observe(p)
		w.Report(p, nil, nil)
		w.wantCalls("patch web Pending: <nil>")
		pending := w.api.get("web")
		w.Report(p, seen("a:running"), nil)
		w.wantCalls("patch web Running: <nil>")

		w.Observe(pending)
		w.wantCalls()
		w.Observe(w.api.get("web"))
		w.wantCalls()
	})
}
