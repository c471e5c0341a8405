package pleg

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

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

// TestSlowStart checks which events of a sync wait for its end although it outlasts MaxDeferral.
func TestSlowStart(t *testing.T) {
	const (
		created = runtimeapi.ContainerEventType_CONTAINER_CREATED_EVENT
		started = runtimeapi.ContainerEventType_CONTAINER_STARTED_EVENT
		stopped = runtimeapi.ContainerEventType_CONTAINER_STOPPED_EVENT
	)
	for name, test := range map[string]struct {
		then func(rig, *scripted)
		want int
	}{
		"the sync goes on":     {func(rig, *scripted) {}, 0},
		"the sync ends":        {func(r rig, _ *scripted) { r.Trigger("a") }, 1},
		"the sync hangs":       {func(rig, *scripted) { time.Sleep(8 * time.Second) }, 1},
		"the container starts": {func(_ rig, s *scripted) { s.sendEventOf(started, "a", "c") }, 0},
		"the container starts, and the sync goes on": {func(_ rig, s *scripted) {
			s.sendEventOf(started, "a", "c")
			time.Sleep(time.Second)
		}, 1},
		"the container starts, and the sync ends": {func(r rig, s *scripted) {
			s.sendEventOf(started, "a", "c")
			time.Sleep(100 * time.Millisecond)
			r.Trigger("a")
			time.Sleep(time.Minute)
		}, 1},
		"the container starts and exits": {func(_ rig, s *scripted) {
			s.sendEventOf(started, "a", "c")
			s.sendEventOf(stopped, "a", "c")
		}, 1},
		"the container starts a minute later, and the sync ends": {func(r rig, s *scripted) {
			time.Sleep(time.Minute)
			s.takeInspected()
			s.sendEventOf(created, "a", "d")
			time.Sleep(2 * time.Second)
			s.sendEventOf(started, "a", "d")
			synctest.Wait()
			r.Trigger("a")
		}, 1},
		"the sandbox stops": {func(_ rig, s *scripted) { s.sendEventOf(stopped, "a", "sandbox") }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			runtime := newScripted()
			runtime.set("a", "c", observed.Created)
			run(t, runtime, func(t *testing.T, r rig) {
				steady(t, r, runtime)
				r.DeferInspection("a")
				runtime.sendEventOf(created, "a", "sandbox")
				time.Sleep(2 * time.Second)
				runtime.sendEventOf(started, "a", "sandbox")
				runtime.sendEventOf(created, "a", "c")
				synctest.Wait()

				test.then(r, runtime)
				synctest.Wait()
				if got := len(runtime.takeInspected()); got != test.want {
					t.Errorf("got %d inspections, want %d", got, test.want)
				}
			})
		})
	}
}

// TestRelistDuringStart checks that a relist leaves a pod that is being prepared to its deferred inspection, and no other pod.
func TestRelistDuringStart(t *testing.T) {
	for state, want := range map[observed.State]int{observed.Created: 0, observed.Running: 1, observed.Exited: 1} {
		t.Run(string(state), func(t *testing.T) {
			runtime := newScripted()
			runWith(t, Config{MaxDeferral: time.Hour}, runtime, func(t *testing.T, r rig) {
				steady(t, r, runtime)
				r.DeferInspection("a")
				runtime.set("a", "c", state)
				runtime.sendEventOf(runtimeapi.ContainerEventType_CONTAINER_CREATED_EVENT, "a", "c")
				changed := time.Now()
				time.Sleep(3 * time.Minute)
				if got := len(runtime.takeInspected()); got != want {
					t.Errorf("got %d inspections, want %d", got, want)
				}

				// The relists must not have passed the cache's old status off as current.
				go func() {
					time.Sleep(time.Second)
					r.Trigger("a")
				}()
				status, err := r.cfg.Cache.GetNewerThan(t.Context(), "a", changed)
				if err != nil || len(status.Containers) != 1 {
					t.Errorf("got status %+v and error %v, want the container", status, err)
				}
				time.Sleep(time.Second)
			})
		})
	}
}
