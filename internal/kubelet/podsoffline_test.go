package kubelet

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
)

// restoreAfter is how long a kubelet waits for the API server before it starts the pods of its checkpoint.
const restoreAfter = 5 * time.Second

// reboot stops all containers as a power cut does: the runtime finds them dead when it restarts.
func (w *world) reboot(names ...string) {
	w.t.Helper()
	for _, name := range names {
		for _, id := range w.runtime.Sandboxes("default", name) {
			if err := w.runtime.KillSandbox(id); err != nil {
				w.t.Fatal(err)
			}
		}
	}
}

// TestDiesAnywhereWithoutTheAPI reboots a node whose API server is unreachable and kills its
// kubelet at each point of the startup, with and without another reboot. Afterwards each pod must
// run exactly once. When the API server returns, the same containers keep running and pods deleted
// meanwhile are removed.
func TestDiesAnywhereWithoutTheAPI(t *testing.T) {
	for _, again := range []bool{false, true} {
		for ms := 0; ms < 200; ms += 23 {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, func(w *world) { w.checkpoints = true })
				w.files()
				w.create(pod("a", "db"))
				w.create(pod("b", "gone"))
				w.create(pod("c", "ends"))
				settle()

				w.stop()
				w.reboot("db", "gone", "ends")
				w.delete("ends")
				if err := w.api.Tracker().Delete(v1.SchemeGroupVersion.WithResource("pods"), "default", "gone"); err != nil {
					t.Fatal(err)
				}
				w.apiDown.Store(true)
				for _, op := range []string{"RunPodSandbox", "CreateContainer", "StartContainer", "StopContainer", "StopPodSandbox"} {
					w.runtime.Delay(op, 20*time.Millisecond)
				}
				w.start()
				w.files()
				time.Sleep(restoreAfter + time.Duration(ms)*time.Millisecond)
				w.stop()
				if again {
					w.reboot("db", "gone", "ends")
				}
				w.start()
				w.files()
				time.Sleep(restoreAfter)
				settle()
				for _, name := range []string{"db", "gone", "ends"} {
					if n := w.running(name); n != 1 {
						t.Errorf("died after %d ms, again %v: of %s there run %d containers", ms, again, name, n)
					}
				}
				before := w.container("db")

				w.apiDown.Store(false)
				time.Sleep(30 * time.Second)
				settle()
				if after := w.container("db"); after != before || w.running("db") != 1 {
					t.Errorf("died after %d ms, again %v: the container is %s, before the API was back %s", ms, again, after, before)
				}
				if got := w.get("db"); got.UID != "a" || got.Status.Phase != v1.PodRunning {
					t.Errorf("died after %d ms, again %v: the API has %s", ms, again, w.state("db"))
				}
				w.nothingLeft("gone", "ends")
			})
		}
	}
}
