package syncloop

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// TestRemainsOfAPodThatWaits checks that a pod that waits for dependencies or admission after a
// reboot retains its containers and files until its source removes it.
func TestRemainsOfAPodThatWaits(t *testing.T) {
	for name, wait := range map[string]func(w *world, late *v1.Pod){
		"for another pod":   func(_ *world, late *v1.Pod) { late.Annotations[startorder.Annotation] = "db" },
		"for its admission": func(w *world, late *v1.Pod) { w.rejections[late.Name] = "OutOfcpu" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, has("late", "web", observed.Exited))
				late := static("late", "web")
				wait(w, late)
				w.Deliver(t.Context(), "file", []*v1.Pod{late, static("db", "db")})
				w.Deliver(t.Context(), "api", nil)
				time.Sleep(10 * time.Second)
				synctest.Wait()
				for _, line := range w.log {
					if line == "orphan late" {
						t.Fatalf("calls %q", w.log)
					}
				}
				// The runtime loses the pod, and its files are retained.
				w.mu.Lock()
				w.runtime = nil
				w.mu.Unlock()
				if known := w.known(); !known("late") || known("other") {
					t.Error("the sweeper removes files of a desired pod")
				}

				w.Deliver(t.Context(), "file", []*v1.Pod{static("db", "db")})
				synctest.Wait()
				if w.known()("late") {
					t.Error("the sweeper leaves files of an orphaned pod")
				}
			})
		})
	}
}
