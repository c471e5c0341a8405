package pleg

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// steady sets up a runtime with pod "a" and waits until the stream is reliable and nothing is due.
func steady(t *testing.T, r rig, runtime *scripted) {
	t.Helper()
	time.Sleep(time.Minute)
	r.received()
	runtime.takeInspected()
}

// TestDeferral checks that stream events for a pod being synced cause one inspection, at the end of
// the sync.
func TestDeferral(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	runtime.set("b", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		steady(t, r, runtime)
		r.DeferInspection("a")
		for _, state := range []observed.State{observed.Exited, observed.Running, observed.Exited} {
			runtime.set("a", "c", state)
			runtime.sendEvent("a", "c")
			runtime.sendEvent("", "c") // as for a removed sandbox
			time.Sleep(50 * time.Millisecond)
		}
		runtime.set("b", "c", observed.Exited)
		runtime.sendEvent("b", "c")
		r.wantEvents(t, "b changed")
		runtime.takeInspected()
		r.Trigger("a")
		r.wantEvents(t, "a changed")
		if n := len(runtime.takeInspected()); n != 1 {
			t.Errorf("%d inspections, want 1", n)
		}
		runtime.set("a", "c", observed.Running)
		runtime.sendEvent("a", "c") // the deferral is over
		r.wantEvents(t, "a changed")
	})
}

// TestDeferralExpires checks that stream events do not wait for a long sync, and do not count as
// missed when a relist sees the change first.
func TestDeferralExpires(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		steady(t, r, runtime)
		r.DeferInspection("a")
		runtime.set("a", "c", observed.Exited)
		runtime.sendEvent("a", "c")
		time.Sleep(999 * time.Millisecond)
		r.wantEvents(t)
		time.Sleep(time.Millisecond)
		r.wantEvents(t, "a changed")
		runtime.set("a", "c", observed.Running)
		runtime.sendEvent("a", "c") // the sync continues
		r.wantEvents(t, "a changed")
	})
	runtime = newScripted()
	runtime.set("a", "c", observed.Running)
	runWith(t, Config{MaxDeferral: time.Hour}, runtime, func(t *testing.T, r rig) {
		steady(t, r, runtime)
		r.DeferInspection("a")
		runtime.drop("a")
		runtime.sendEvent("a", "c")
		for len(r.received()) == 0 { // a list finds it
			time.Sleep(time.Second)
		}
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if n := testutil.ToFloat64(r.metrics.missed); n != 0 {
			t.Errorf("%v missed, want 0", n)
		}
	})
}

// TestConsecutiveDeferrals checks the order of one sync's end and the next one's start.
func TestConsecutiveDeferrals(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		steady(t, r, runtime)
		runtime.set("a", "c", observed.Exited)
		r.DeferInspection("a")
		r.Trigger("a")
		r.DeferInspection("a")
		r.wantEvents(t, "a changed")
		runtime.set("a", "c", observed.Running)
		runtime.sendEvent("a", "c")
		time.Sleep(100 * time.Millisecond)
		r.wantEvents(t)
		r.Trigger("a")
		r.wantEvents(t, "a changed")
	})
}
