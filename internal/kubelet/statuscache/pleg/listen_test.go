package pleg

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// TestStream checks that with an event stream, changes are seen immediately and relists are slow.
func TestStream(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		before := runtime.listCount()
		time.Sleep(15 * time.Minute)
		synctest.Wait()
		if n := runtime.listCount() - before; n != 10 {
			t.Errorf("%d lists in 15 minutes, want 10", n)
		}
		began := time.Now()
		runtime.set("a", "c", observed.Exited)
		runtime.sendEvent("a", "c")
		r.wantEvents(t, "a changed")
		if took := time.Since(began); took != 0 {
			t.Errorf("took %v", took)
		}
	})
}

// TestStreamAtStart checks that a change made before the stream became reliable is found within one
// period.
func TestStreamAtStart(t *testing.T) {
	runtime := newScripted()
	run(t, runtime, func(t *testing.T, r rig) {
		for i := range 40 {
			time.Sleep(100 * time.Millisecond)
			if i == 5 || i == 15 {
				runtime.set(types.UID(fmt.Sprint(i)), fmt.Sprint("c", i), observed.Running)
			}
		}
		r.wantEvents(t, "15 changed", "5 changed")
	})
}

// TestEventWithoutSandbox checks that the labels of a container suffice to find its pod.
func TestEventWithoutSandbox(t *testing.T) {
	runtime := newScripted()
	run(t, runtime, func(t *testing.T, r rig) {
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		runtime.set("a", "c", observed.Running)
		r.handleEvent(&runtimeapi.ContainerEventResponse{
			ContainerId:        "c",
			ContainersStatuses: []*runtimeapi.ContainerStatus{{Id: "c", Labels: map[string]string{runtimelabels.PodUID: "a"}}},
		})
		r.wantEvents(t, "a changed")
	})
}

// TestWrongEvents checks that incorrect events are harmless.
func TestWrongEvents(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.wantEvents(t, "a changed")
		runtime.takeInspected()
		runtime.do(func() { runtime.takes = time.Millisecond })
		for range 100 {
			runtime.sendEvent("a", "c")    // duplicate
			runtime.sendEvent("gone", "x") // for a removed pod
			runtime.sendEvent("", "y")     // for an unknown container
		}
		time.Sleep(10 * time.Millisecond)
		r.wantEvents(t)
		if n := len(runtime.takeInspected()); n > 4 { // two per pod: the one in progress and one more
			t.Errorf("%d inspections: events of one pod are not coalesced", n)
		}
		if n := len(r.Pods()); n != 1 {
			t.Errorf("knows %d pods, want 1", n)
		}
		runtime.drop("a")
		runtime.sendEvent("", "c") // as when the last sandbox was removed
		time.Sleep(10 * time.Millisecond)
		r.wantEvents(t, "a gone")
	})
}

// TestMissingEvents checks that relists find and count what the stream misses, and then run
// frequently for a while.
func TestMissingEvents(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		time.Sleep(10 * time.Minute)
		runtime.set("a", "c", observed.Exited)
		began := time.Now()
		for len(r.received()) == 0 {
			time.Sleep(time.Second)
		}
		if took := time.Since(began); took > 91*time.Second {
			t.Errorf("found after %v", took)
		}
		time.Sleep(10 * time.Second) // the event might have been late
		synctest.Wait()
		if n := testutil.ToFloat64(r.metrics.missed); n != 1 {
			t.Errorf("%v missed, want 1", n)
		}
		runtime.set("a", "c", observed.Running)
		time.Sleep(time.Second)
		r.wantEvents(t, "a changed")
	})
}

// TestMissingEventOfARemoval checks that a pod that disappears without an event also makes relists frequent.
func TestMissingEventOfARemoval(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Exited)
	runtime.set("b", "d", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		time.Sleep(10 * time.Minute)
		runtime.drop("a") // no event
		for len(r.received()) == 0 {
			time.Sleep(time.Second)
		}
		if n := testutil.ToFloat64(r.metrics.missed); n != 1 {
			t.Errorf("%v missed, want 1", n)
		}
		runtime.set("b", "d", observed.Exited) // no event
		time.Sleep(time.Second)
		r.wantEvents(t, "b changed")
	})
}

// TestMissingEventOfARestart checks that a missed event is counted even if the pod's worker, woken
// by a relist, changes the pod again before the next relist.
func TestMissingEventOfARestart(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		time.Sleep(10 * time.Minute)
		runtime.set("a", "c", observed.Exited) // no event
		for len(r.received()) == 0 {
			time.Sleep(time.Second)
		}
		runtime.set("a", "d", observed.Running)
		r.Trigger("a")
		r.wantEvents(t, "a changed")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if n := testutil.ToFloat64(r.metrics.missed); n != 1 {
			t.Errorf("%v missed, want 1", n)
		}
	})
}

// TestListPace checks that relists slow down while the stream reports everything, and speed up
// after one missed event.
func TestListPace(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		lists := func(d time.Duration) int {
			before := runtime.listCount()
			time.Sleep(d)
			synctest.Wait()
			return runtime.listCount() - before
		}
		time.Sleep(4*time.Second + time.Millisecond) // the stream is reliable, and a relist has run since
		got := []int{lists(10 * time.Second), lists(20 * time.Second), lists(40 * time.Second), lists(80 * time.Second), lists(90 * time.Second)}
		if diff := cmp.Diff([]int{1, 1, 1, 1, 1}, got); diff != "" {
			t.Errorf("lists while nothing is missing (-want +got):\n%s", diff)
		}
		time.Sleep(20 * time.Second) // the next relist is far off
		runtime.set("a", "d", observed.Running)
		runtime.sendEvent("a", "d")
		r.wantEvents(t, "a changed")
		got = []int{lists(9500 * time.Millisecond), lists(time.Second), lists(19 * time.Second), lists(time.Second)}
		if diff := cmp.Diff([]int{0, 1, 0, 1}, got); diff != "" {
			t.Errorf("lists after a pod changed (-want +got):\n%s", diff)
		}
		runtime.set("a", "c", observed.Exited)
		for len(r.received()) == 0 {
			time.Sleep(time.Second)
		}
		got = []int{lists(8 * time.Second), lists(2 * time.Second)}
		if diff := cmp.Diff([]int{0, 1}, got); diff != "" {
			t.Errorf("lists after one found an unreported change (-want +got):\n%s", diff)
		}
		if n := lists(time.Minute); n < 58 {
			t.Errorf("%d lists in the minute after an event was known to be missing", n)
		}
	})
}

// TestLateEvent checks that an event that arrives after a relist showed the change does not count
// as missed.
func TestLateEvent(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		time.Sleep(time.Minute)
		runtime.set("a", "c", observed.Exited)
		for len(r.received()) == 0 {
			time.Sleep(time.Second)
		}
		time.Sleep(time.Second)
		runtime.sendEvent("a", "c") // before the next list, which comes 10 s after
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := testutil.ToFloat64(r.metrics.missed); n != 0 {
			t.Errorf("%v missed, want 0", n)
		}
	})
}

// TestStreamBreaks checks that the stream is reopened indefinitely and that changes in between are
// found immediately.
func TestStreamBreaks(t *testing.T) {
	runtime := newScripted()
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.received()
		for i := range 50 { // upstream gives up after five
			time.Sleep(time.Minute)
			synctest.Wait()
			state := []observed.State{observed.Exited, observed.Running}[i%2]
			runtime.set("a", "c", state) // no event
			runtime.breakStreams()
			r.wantEvents(t, "a changed")
		}
		time.Sleep(time.Second)
		runtime.set("a", "c", observed.Unknown)
		runtime.sendEvent("a", "c")
		r.wantEvents(t, "a changed")
		if n := testutil.ToFloat64(r.metrics.streamErrors); n != 50 {
			t.Errorf("%v streams broke, want 50", n)
		}
	})
}

// TestStreamComesLater replaces a runtime without an event stream by one that has it.
func TestStreamComesLater(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents = true
	run(t, runtime, func(t *testing.T, r rig) {
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := runtime.listCount(); n < 3000 {
			t.Errorf("%d lists in an hour without a stream", n)
		}
		runtime.do(func() { runtime.noEvents = false })
		time.Sleep(2 * time.Minute)
		runtime.set("a", "c", observed.Running)
		runtime.sendEvent("a", "c")
		r.wantEvents(t, "a changed")
		if n := testutil.ToFloat64(r.metrics.streams); n != 1 {
			t.Errorf("%v streams brought events, want 1", n)
		}
	})
}

// TestEventOvertakesList checks that a relist that starts before a change and returns after its
// event does not undo the change.
func TestEventOvertakesList(t *testing.T) {
	began := time.Now()
	l := &loop{
		Generator: New(Config{Runtime: newScripted(), Cache: observed.NewCache()}),
		slots:     newSlots(4), listed: true,
	}
	p := l.slots.get("a")
	l.slots.mark(p)
	if l.slots.take() != p {
		t.Fatal("not taken")
	}
	l.handleInspection(inspectResult{p, &observed.Status{UID: "a", Containers: []observed.ContainerStatus{{ID: "c", State: observed.Exited}}}, nil, began.Add(2)})
	l.out.pop()
	l.handleList(listResult{[]observed.Pod{{UID: "a", Containers: []observed.Container{{ID: "c", State: observed.Running}}}}, nil, began.Add(1)})
	if p.due {
		t.Error("an older list triggers an inspection")
	}
	l.handleList(listResult{nil, nil, began.Add(1)})
	if got, err := l.cfg.Cache.Get("a"); err != nil || len(got.Containers) != 1 {
		t.Errorf("an older list without the pod deleted it: %v, %v", got, err)
	}
	if len(l.out.order) != 0 {
		t.Errorf("events of an older list: %v", l.out.order)
	}
}
