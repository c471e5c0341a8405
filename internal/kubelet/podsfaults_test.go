package kubelet

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
)

// TestFailedCalls fails each call that changes the runtime, in each way. Whatever follows, a desired
// pod runs exactly once, and nothing is left of any other.
func TestFailedCalls(t *testing.T) {
	failed, timedOut := status.Error(codes.Internal, "injected fault"), status.Error(codes.DeadlineExceeded, "injected fault")
	faults := map[string]crifake.Fault{
		"no effect":    {Err: failed},
		"after effect": {Err: failed, Lost: func(work func()) { work() }},
		"late effect":  {Err: timedOut, Lost: func(work func()) { time.AfterFunc(20*time.Second, work) }},
	}
	for _, op := range []string{"RunPodSandbox", "CreateContainer", "StartContainer", "StopContainer", "StopPodSandbox", "RemoveContainer", "RemovePodSandbox"} {
		for mode, fault := range faults {
			for sequel, nextUID := range map[string]string{"deletion": "", "same pod": "a", "new pod": "b"} {
				for _, restart := range []bool{false, true} {
					fault.Op, fault.Times = op, 1
					t.Run(fmt.Sprintf("%s/%s/%s/restart=%v", op, mode, sequel, restart), func(t *testing.T) {
						synctest.Test(t, func(t *testing.T) { failCall(t, fault, nextUID, restart) })
					})
				}
			}
		}
	}
}

func failCall(t *testing.T, fault crifake.Fault, nextUID string, restart bool) {
	w := newWorld(t)
	w.runtime.Inject(fault)
	w.files(pod("a", "web", static))
	if !w.awaitCall(fault.Op) {
		w.files()
		if !w.awaitCall(fault.Op) {
			t.Fatalf("%s was never called", fault.Op)
		}
	}
	if restart {
		w.stop()
		w.start()
	}

	if nextUID != "" {
		w.files(pod(nextUID, "web", static))
		time.Sleep(2 * time.Minute)
		if running, state := w.running("web"), w.state("web"); running != 1 || !strings.HasPrefix(state, "Running ready") {
			t.Errorf("%d containers run, and the pod is %s", running, state)
		}
	}
	w.files()
	time.Sleep(2 * time.Minute)
	w.nothingLeft("web")
}

// awaitCall reports whether the runtime gets a call within ten seconds. It returns before any retry.
func (w *world) awaitCall(op string) bool {
	for range 1000 {
		time.Sleep(10 * time.Millisecond)
		if len(w.runtime.Calls(op)) > 0 {
			return true
		}
	}
	return false
}
