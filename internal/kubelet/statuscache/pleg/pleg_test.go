package pleg

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// TestTransitions covers the state changes of a container between two relists.
func TestTransitions(t *testing.T) {
	const none = observed.State("")
	for _, test := range []struct {
		from, to observed.State
		want     []string
	}{
		{none, observed.Created, []string{"a changed"}},
		{none, observed.Running, []string{"a changed"}},
		{none, observed.Exited, []string{"a changed"}},
		{observed.Created, observed.Running, []string{"a changed"}},
		{observed.Running, observed.Running, nil},
		{observed.Running, observed.Exited, []string{"a changed"}},
		{observed.Running, observed.Unknown, []string{"a changed"}},
		{observed.Unknown, observed.Running, []string{"a changed"}},
		{observed.Exited, observed.Exited, nil},
		{observed.Running, none, []string{"a gone"}},
		{observed.Exited, none, []string{"a gone"}},
	} {
		t.Run(fmt.Sprintf("%s to %s", test.from, test.to), func(t *testing.T) {
			runtime := newScripted()
			runtime.noEvents = true
			if test.from != none {
				runtime.set("a", "c", test.from)
			}
			run(t, runtime, func(t *testing.T, r rig) {
				r.received()
				if test.to == none {
					runtime.drop("a")
				} else {
					runtime.set("a", "c", test.to)
				}
				time.Sleep(time.Second)
				r.wantEvents(t, test.want...)
				got, err := r.cache.Get("a")
				if err != nil {
					t.Fatal(err)
				}
				var state observed.State
				if len(got.Containers) == 1 {
					state = got.Containers[0].State
				}
				if state != test.to {
					t.Errorf("cached state = %q, want %q", state, test.to)
				}
				if n := len(r.Pods()); n != min(1, len(test.to)) {
					t.Errorf("knows %d pods", n)
				}
			})
		})
	}
}

// TestSandboxes checks that sandbox changes cause events like container changes.
func TestSandboxes(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents = true
	run(t, runtime, func(t *testing.T, r rig) {
		for _, step := range []struct {
			name   string
			change func()
			want   []string
		}{
			{"a sandbox alone", func() { runtime.setSandbox("a", "s0", observed.Running) }, []string{"a changed"}},
			{"nothing", func() {}, nil},
			{"it ends", func() { runtime.setSandbox("a", "s0", observed.Exited) }, []string{"a changed"}},
			{"another one", func() { runtime.setSandbox("a", "s1", observed.Running) }, []string{"a changed"}},
			{"the first is removed", func() { runtime.do(func() { delete(runtime.sandboxes["a"], "s0") }) }, []string{"a changed"}},
			{"all go", func() { runtime.drop("a") }, []string{"a gone"}},
		} {
			step.change()
			time.Sleep(time.Second)
			if diff := cmp.Diff(step.want, r.received()); diff != "" {
				t.Errorf("%s: events (-want +got):\n%s", step.name, diff)
			}
		}
	})
}

// TestPeriod checks that the period counts from the end of a relist, so that a slow runtime is not
// queried continuously.
func TestPeriod(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents, runtime.listTakes = true, 4*time.Second
	run(t, runtime, func(t *testing.T, _ rig) {
		time.Sleep(100*time.Second - time.Millisecond)
		if n := runtime.listCount(); n != 20 {
			t.Errorf("%d lists of 4 s in 100 s, want 20", n)
		}
	})
}

func TestInspectsOnlyWhatChanged(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents = true
	for i := range 100 {
		runtime.set(types.UID(fmt.Sprint(i)), fmt.Sprint("c", i), observed.Running)
	}
	run(t, runtime, func(t *testing.T, r rig) {
		if n := len(r.received()); n != 100 {
			t.Fatalf("%d events, want 100", n)
		}
		runtime.takeInspected()
		runtime.set("7", "c7", observed.Exited)
		time.Sleep(5 * time.Second)
		r.wantEvents(t, "7 changed")
		if diff := cmp.Diff([]types.UID{"7"}, runtime.takeInspected()); diff != "" {
			t.Errorf("inspected (-want +got):\n%s", diff)
		}
	})
}

// TestNothingLost changes far more pods than fit in upstream's event buffer, twice, while no event
// is received. Each pod's last change must arrive.
func TestNothingLost(t *testing.T) {
	const pods = 2000
	runtime := newScripted()
	runtime.noEvents = true
	run(t, runtime, func(t *testing.T, r rig) {
		for i := range pods {
			runtime.set(types.UID(fmt.Sprint(i)), fmt.Sprint("c", i), observed.Running)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		for i := range pods {
			runtime.set(types.UID(fmt.Sprint(i)), fmt.Sprint("c", i), observed.Exited)
		}
		time.Sleep(time.Second)
		if n := len(r.received()); n != pods {
			t.Errorf("%d events, want %d", n, pods)
		}
		for i := range pods {
			if got, err := r.cache.Get(types.UID(fmt.Sprint(i))); err != nil || got.Containers[0].State != observed.Exited {
				t.Fatalf("pod %d: %v, %v", i, got.Containers, err)
			}
		}
	})
}

// TestCacheFirst checks that the cache is updated before an event is received.
func TestCacheFirst(t *testing.T) {
	runtime := newScripted()
	run(t, runtime, func(t *testing.T, r rig) {
		for i := range 50 {
			state := []observed.State{observed.Running, observed.Exited}[i%2]
			runtime.set("a", "c", state)
			runtime.sendEvent("a", "c")
			<-r.Events()
			if got, err := r.cache.Get("a"); err != nil || got.Containers[0].State != state {
				t.Fatalf("after the event: %v, %v, want %s", got.Containers, err, state)
			}
		}
	})
}

func TestParallel(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents, runtime.takes = true, 2*time.Millisecond
	for i := range 110 {
		runtime.set(types.UID(fmt.Sprint(i)), fmt.Sprint("c", i), observed.Running)
	}
	run(t, runtime, func(t *testing.T, r rig) {
		began := time.Now()
		for range 110 {
			<-r.Events()
		}
		if took := time.Since(began); took > 40*time.Millisecond {
			t.Errorf("took %v", took)
		}
		runtime.do(func() {
			if runtime.maxCalls != 16 {
				t.Errorf("%d inspections at a time, want 16", runtime.maxCalls)
			}
		})
	})
}

// TestHungPods has more hung pods than the concurrency limit. Once each has timed out, the other
// pods are inspected without delay.
func TestHungPods(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents = true
	for i := range 40 {
		uid := types.UID(fmt.Sprint("hung", i))
		runtime.set(uid, fmt.Sprint("c", i), observed.Running)
		runtime.hung[uid] = true
	}
	run(t, runtime, func(t *testing.T, r rig) {
		time.Sleep(2 * time.Minute) // three rounds of 30 seconds
		synctest.Wait()
		for i := range 20 {
			uid := types.UID(fmt.Sprint("fine", i))
			runtime.set(uid, fmt.Sprint("f", i), observed.Running)
			began := time.Now()
			if e := <-r.Events(); e.UID != uid {
				t.Fatalf("event of %s, want %s", e.UID, uid)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s took %v, want a list's period", uid, took)
			}
		}
		if _, err := r.cache.Get("hung0"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error of a pod that hangs = %v", err)
		}
		runtime.do(func() { clear(runtime.hung) })
		time.Sleep(2 * time.Minute)
		if n := len(r.received()); n != 40 {
			t.Errorf("%d of 40 came back", n)
		}
	})
}

// TestOneHungPod checks that a hung pod neither delays other pods nor makes the node unhealthy, and
// that it is named.
func TestOneHungPod(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents = true
	for _, uid := range []types.UID{"a", "b", "hung"} {
		runtime.set(uid, "c-"+string(uid), observed.Running)
	}
	runtime.hung["hung"] = true
	run(t, runtime, func(t *testing.T, r rig) {
		r.wantEvents(t, "a changed", "b changed")
		began := time.Now()
		time.Sleep(time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := r.cache.GetNewerThan(ctx, "a", began); err != nil {
			t.Errorf("a waits for the pod that hangs: %v", err)
		}
		if _, err := r.cache.GetNewerThan(ctx, "hung", began); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the pod that hangs is served: %v", err)
		}
		time.Sleep(10 * time.Minute)
		if err := r.Healthy(); err != nil {
			t.Errorf("unhealthy: %v", err)
		}
		calls := r.Hanging(time.Minute)
		if len(calls) == 1 && !strings.HasPrefix(calls[0].String(), "inspect pod ns/name-hung (hung): no successful response since ") {
			t.Errorf("hanging = %v, want the pod's name", calls[0])
		}
		switch {
		case len(calls) != 1:
			t.Errorf("got the hanging calls %v, want one", calls)
		case calls[0].Pod != "hung":
			t.Errorf("the hanging pod: got %q, want hung", calls[0].Pod)
		case time.Since(calls[0].Since) < 10*time.Minute:
			t.Errorf("it has hung for %v, want since the beginning", time.Since(calls[0].Since))
		}
	})
}

func TestInspectionFailsOnce(t *testing.T) {
	runtime := newScripted()
	runtime.noEvents = true
	runtime.set("a", "c", observed.Running)
	run(t, runtime, func(t *testing.T, r rig) {
		r.wantEvents(t, "a changed")
		broken := errors.New("broken")
		runtime.do(func() { runtime.broken["a"] = broken })
		runtime.set("a", "c", observed.Exited)
		time.Sleep(time.Second)
		r.wantEvents(t) // an error causes no event
		got, err := r.cache.Get("a")
		if !errors.Is(err, broken) || got.Containers[0].State != observed.Running {
			t.Errorf("cached %v, %v, want the last status and the error", got.Containers, err)
		}
		if diff := cmp.Diff([]float64{1}, []float64{float64(r.failing())}); diff != "" {
			t.Errorf("failing: %s", diff)
		}
		runtime.do(func() { clear(runtime.broken) })
		time.Sleep(maxRetry)
		r.wantEvents(t, "a changed")
		if got, err := r.cache.Get("a"); err != nil || got.Containers[0].State != observed.Exited {
			t.Errorf("cached %v, %v", got.Containers, err)
		}
	})
}

func TestTrigger(t *testing.T) {
	runtime := newScripted()
	run(t, runtime, func(t *testing.T, r rig) {
		time.Sleep(5*time.Second + time.Millisecond) // the stream counts as open; the next relist is far off
		synctest.Wait()
		began := time.Now()
		time.Sleep(time.Millisecond)
		runtime.set("a", "c", observed.Running)
		r.Trigger("a")
		got, err := r.cache.GetNewerThan(t.Context(), "a", began)
		if err != nil || len(got.Containers) != 1 {
			t.Fatalf("got %v, %v", got, err)
		}
		r.wantEvents(t, "a changed")

		began = time.Now()
		time.Sleep(time.Millisecond)
		r.Trigger("a")
		if _, err := r.cache.GetNewerThan(t.Context(), "a", began); err != nil {
			t.Fatal(err)
		}
		r.wantEvents(t) // nothing changed

		runtime.drop("a")
		began = time.Now()
		time.Sleep(time.Millisecond)
		r.Trigger("a")
		if got, err := r.cache.GetNewerThan(t.Context(), "a", began); err != nil || len(got.Containers) != 0 {
			t.Fatalf("got %v, %v, want nothing", got, err)
		}
		r.wantEvents(t, "a gone")

		began = time.Now()
		time.Sleep(time.Millisecond)
		r.Trigger("never there")
		if _, err := r.cache.GetNewerThan(t.Context(), "never there", began); err != nil {
			t.Fatal(err)
		}
		r.wantEvents(t)
		if took := time.Since(began); took > 10*time.Millisecond {
			t.Errorf("took %v", took)
		}
	})
}

// TestTriggerWhileBusy checks that a Trigger is never satisfied by an inspection that began before
// it.
func TestTriggerWhileBusy(t *testing.T) {
	runtime := newScripted()
	runtime.takes = 100 * time.Millisecond
	run(t, runtime, func(t *testing.T, r rig) {
		runtime.set("a", "c", observed.Running)
		r.Trigger("a")
		time.Sleep(50 * time.Millisecond)
		runtime.set("a", "c", observed.Exited) // the inspection in progress saw it running
		requested := time.Now()
		time.Sleep(time.Millisecond)
		r.Trigger("a")
		got, err := r.cache.GetNewerThan(t.Context(), "a", requested)
		if err != nil || got.Containers[0].State != observed.Exited {
			t.Errorf("got %v, %v", got.Containers, err)
		}
	})
}

func TestKeepsIPs(t *testing.T) {
	cache := observed.NewCache()
	l := loop{Generator: New(Config{Runtime: newScripted(), Cache: cache})}
	ready := &runtimeapi.PodSandboxStatus{State: runtimeapi.PodSandboxState_SANDBOX_READY}
	ended := &runtimeapi.PodSandboxStatus{State: runtimeapi.PodSandboxState_SANDBOX_NOTREADY}
	cache.Set("a", &observed.Status{UID: "a", IPs: []string{"10.0.0.1"}}, nil, time.Now())
	for _, test := range []struct {
		name    string
		status  observed.Status
		wantIPs []string
	}{
		{"its own", observed.Status{UID: "a", IPs: []string{"10.0.0.2"}}, []string{"10.0.0.2"}},
		{"sandbox ended", observed.Status{UID: "a", Sandboxes: []*runtimeapi.PodSandboxStatus{ended}}, []string{"10.0.0.1"}},
		{"no sandbox", observed.Status{UID: "a"}, []string{"10.0.0.1"}},
		{"ready without an address", observed.Status{UID: "a", Sandboxes: []*runtimeapi.PodSandboxStatus{ready}}, nil},
		{"another pod", observed.Status{UID: "b"}, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := l.withLastIPs(&test.status)
			if diff := cmp.Diff(test.wantIPs, got.IPs); diff != "" {
				t.Errorf("IPs (-want +got):\n%s", diff)
			}
		})
	}
}
