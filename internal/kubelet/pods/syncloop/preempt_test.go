package syncloop

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
)

// critical returns a world in which db and web are running and the static pod "agent" fits only
// without them.
func critical(t *testing.T) *world {
	w := newWorld(t)
	w.slow, w.rejections = true, map[string]string{"agent": "victims"}
	web := pod("b", "web")
	web.Spec.TerminationGracePeriodSeconds = new(int64(60))
	w.Deliver(t.Context(), "api", []*v1.Pod{pod("a", "db"), web})
	w.want("observe a", "create a", "observe b", "create b")
	w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "agent")})
	return w
}

// wantDone is like want, for the calls to workers and statuses.
func (w *world) wantDone(want ...string) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	got := slices.DeleteFunc(w.log, func(line string) bool { return line == "sweep" || strings.HasPrefix(line, "mirrors ") })
	if diff := cmp.Diff(got, want, cmpopts.EquateEmpty()); diff != "" {
		w.t.Errorf("got -, want +:\n%s", diff)
	}
	w.log = nil
}

func (w *world) finish(uid string) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	info := w.infos[pod(uid, "").UID]
	info.State = lifecycle.Finished
	w.infos[info.UID] = info
	w.mu.Unlock()
	w.ended <- struct{}{}
	synctest.Wait()
}

var ended = []string{
	"end a: Preempting: Preempted in order to admit critical pod, true", "kill a",
	"end b: Preempting: Preempted in order to admit critical pod, true", "kill b",
}

// TestPreemption checks that a critical pod starts once all its victims have terminated, and that
// each victim gets its reason once.
func TestPreemption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := critical(t)
		w.wantDone(ended...)
		for range 2 {
			if got, want := <-w.recorder.Events, "Warning Preempting Preempted in order to admit critical pod"; got != want {
				t.Errorf("event %q, want %q", got, want)
			}
		}
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "agent")}) // nothing new
		w.finish("a")
		time.Sleep(5 * time.Second) // housekeeping
		w.wantDone()
		w.finish("b")
		w.wantDone("create s")
		if n := len(w.recorder.Events); n != 0 {
			t.Errorf("%d more events, such as %q", n, <-w.recorder.Events)
		}
	})
}

// TestPreemptionTimesOut checks that a victim that does not terminate delays a critical pod by at
// most 1.5 times its grace period.
func TestPreemptionTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := critical(t)
		w.wantDone(ended...)
		time.Sleep(89 * time.Second)
		w.wantDone()
		before := len(w.recorder.Events)
		time.Sleep(2 * time.Second)
		w.wantDone("create s")
		if got := len(w.recorder.Events) - before; got != 0 {
			t.Errorf("the timeout has emitted %d events, want none", got)
		}
	})
}

// TestPreemptorRemoved checks that a critical pod that is removed while it waits never starts.
func TestPreemptorRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := critical(t)
		w.wantDone(ended...)
		w.Deliver(t.Context(), "file", nil)
		w.wantDone("remove s")
		w.finish("a")
		w.finish("b")
		time.Sleep(time.Minute)
		w.wantDone()
	})
}

// TestSecondPreemptor checks that two critical pods share victims: a terminating pod is not killed
// again.
func TestSecondPreemptor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := critical(t)
		w.wantDone(ended...)
		w.mu.Lock()
		w.rejections["static-log"] = "victims"
		w.mu.Unlock()
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "agent"), static("l", "static-log")})
		w.wantDone("end s: Preempting: Preempted in order to admit critical pod, true", "kill s")
		w.finish("a")
		w.finish("b")
		w.wantDone()
		w.finish("s")
		w.wantDone("create l")
	})
}
