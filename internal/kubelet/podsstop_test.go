package kubelet

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
)

// TestSandboxIsStoppedOnce counts the stops of a sandbox, each of which runs all CNI plugins. A sandbox that is
// not ready may still have its address, so it is stopped again unless this process has seen a stop succeed.
func TestSandboxIsStoppedOnce(t *testing.T) {
	edit := func(w *world) { w.files(pod("new", "web", static)) }
	for name, tc := range map[string]struct {
		change    func(*testing.T, *world)
		wantStops int
	}{
		"edit": {func(_ *testing.T, w *world) { edit(w) }, 1},
		"edit after the pod has finished": {func(t *testing.T, w *world) {
			if err := w.runtime.Exit(w.container("web"), 0); err != nil {
				t.Fatal(err)
			}
			settle()
			edit(w)
		}, 1},
		"the stop fails after the sandbox has ended": {func(_ *testing.T, w *world) {
			w.runtime.Inject(crifake.Fault{Op: "StopPodSandbox", Times: 1, Err: errors.New("CNI failed"), Lost: func(work func()) { work() }})
			edit(w)
			settle()
		}, 2},
		"the sandbox ends while the kubelet is down": {func(t *testing.T, w *world) {
			w.stop()
			if err := w.runtime.KillSandbox(w.runtime.Sandboxes("default", "web")[0]); err != nil {
				t.Fatal(err)
			}
			w.start()
			edit(w)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.files(pod("old", "web", static, never))
				settle()
				old := w.runtime.Sandboxes("default", "web")[0]

				tc.change(t, w)
				settle()
				if got := len(w.runtime.Calls("StopPodSandbox")); got != tc.wantStops {
					t.Errorf("got %d stops, want %d", got, tc.wantStops)
				}
				if got := w.runtime.Sandboxes("default", "web"); len(got) != 1 || got[0] == old {
					t.Errorf("got the sandboxes %v, want one other than %s", got, old)
				}
			})
		})
	}
}
