package prober

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// want compares the trace with lines.
func (w *world) want(lines ...string) {
	w.t.Helper()
	synctest.Wait()
	if diff := cmp.Diff(strings.Join(lines, "\n"), w.events()); diff != "" {
		w.t.Errorf("what happened (-want +got):\n%s", diff)
	}
}

// wantResult checks a container's probe result; "-" means unknown.
func wantResult(t *testing.T, runProbe func(string) (bool, bool), id, want string) {
	t.Helper()
	healthy, known := runProbe(id)
	got := "-"
	if known {
		got = fmt.Sprint(healthy)
	}
	if got != want {
		t.Errorf("result for %s = %s, want %s", id, got, want)
	}
}

// until advances fake time to the given seconds after the start.
func (w *world) until(seconds float64) {
	time.Sleep(time.Until(w.start.Add(time.Duration(seconds * float64(time.Second)))))
	synctest.Wait()
}

func TestLivenessFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.results(always(false, "cat: no such file", nil))
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(liveness, 5, 5, 1, 3)))
		w.until(19)
		wantResult(t, w.p.Liveness, "c1", "-")
		w.until(100)
		failed := "event Unhealthy on spec.containers{app}: Liveness probe failed: cat: no such file"
		w.want("10 Liveness c1 at 10.1.0.2", "10 "+failed, "15 Liveness c1 at 10.1.0.2", "15 "+failed,
			"20 Liveness c1 at 10.1.0.2", "20 "+failed, "20 update u1")
		wantResult(t, w.p.Liveness, "c1", "false")

		t.Log("the container is started again")
		w.results(always(true, "", nil))
		w.runs("c2", time.Now())
		w.p.AddPod(pod(probe(liveness, 5, 5, 1, 3)))
		synctest.Wait()
		wantResult(t, w.p.Liveness, "c1", "-")
		w.until(111)
		w.want("110 Liveness c2 at 10.1.0.2", "110 update u1")
		wantResult(t, w.p.Liveness, "c2", "true")
	})
}

// TestTiming checks when a probe has its first result. The container starts at 0, and passes from a given time on.
func TestTiming(t *testing.T) {
	const never = 1e6
	type spec = []func(*v1.Container)
	for name, tc := range map[string]struct {
		probes   spec
		kind     kind    // the probe under test; any other passes from second 40 on
		syncEnds float64 // when the postStart hook and the other containers' pulls are over
		resync   float64 // the time of a further sync, if not zero
		takes    time.Duration
		passes   float64
		want     string
	}{
		"liveness gets whole periods":      {probes: spec{probe(liveness, 0, 10, 1, 3)}, kind: liveness, passes: never, want: "false at 30"},
		"a slow start survives":            {probes: spec{probe(liveness, 0, 10, 1, 3)}, kind: liveness, passes: 29, want: "true at 30"},
		"a threshold of one":               {probes: spec{probe(liveness, 0, 10, 1, 1)}, kind: liveness, passes: 9, want: "true at 10"},
		"a long delay (podman#19366)":      {probes: spec{probe(liveness, 300, 300, 1, 3)}, kind: liveness, passes: never, want: "false at 1200"},
		"liveness counts from the hook":    {probes: spec{probe(liveness, 5, 2, 1, 3)}, kind: liveness, syncEnds: 60, passes: never, want: "false at 71"},
		"liveness counts from the startup": {probes: spec{probe(startup, 40, 10, 1, 3), probe(liveness, 5, 10, 1, 1)}, kind: liveness, passes: never, want: "false at 50"},
		"startup gets whole periods":       {probes: spec{probe(startup, 5, 10, 1, 3)}, kind: startup, passes: never, want: "false at 35"},
		"startup counts from the hook":     {probes: spec{probe(startup, 5, 10, 1, 3)}, kind: startup, syncEnds: 60, passes: never, want: "false at 95"},
		"slow startup probes all count":    {probes: spec{probe(startup, 0, 1, 1, 3)}, kind: startup, takes: 5 * time.Second, passes: never, want: "false at 20"},
		"startup passes immediately":       {probes: spec{probe(startup, 0, 10, 1, 3)}, kind: startup, want: "true at 0"},
		"startup passes after the hook":    {probes: spec{probe(startup, 5, 10, 1, 3)}, kind: startup, syncEnds: 60, want: "true at 60"},
		"startup is retried":               {probes: spec{probe(startup, 0, 10, 1, 1)}, kind: startup, passes: 2.5, want: "true at 3"},
		"readiness keeps its delay":        {probes: spec{probe(readiness, 15, 10, 1, 3)}, kind: readiness, want: "true at 15"},
		"readiness waits for the hook":     {probes: spec{probe(readiness, 5, 10, 1, 3)}, kind: readiness, syncEnds: 60, want: "true at 60"},
		"readiness is retried":             {probes: spec{probe(readiness, 0, 300, 1, 3)}, kind: readiness, passes: 0.5, want: "true at 1"},
		"retries back off":                 {probes: spec{probe(readiness, 0, 300, 1, 3)}, kind: readiness, passes: 20, want: "true at 24"},
		"retries come every minute":        {probes: spec{probe(readiness, 1000, 3600, 1, 3)}, kind: readiness, passes: 1001, want: "true at 1060"},
		"a heavy probe is not retried":     {probes: spec{probe(readiness, 0, 10, 1, 3)}, kind: readiness, takes: 2 * time.Second, passes: 3, want: "true at 12"},
		"failed retries do not count":      {probes: spec{probe(readiness, 0, 10, 1, 3)}, kind: readiness, passes: never, want: "false at 20"},
		"a sync brings a retry":            {probes: spec{probe(readiness, 0, 300, 1, 3)}, kind: readiness, resync: 21, passes: 20, want: "true at 21"},
		"a sync keeps the delay":           {probes: spec{probe(startup, 15, 10, 1, 3)}, kind: startup, resync: 5, want: "true at 15"},
		"a sync spares a heavy probe":      {probes: spec{probe(readiness, 0, 10, 1, 3)}, kind: readiness, resync: 4, takes: 2 * time.Second, passes: 3, want: "true at 12"},
		"a sync adds no success":           {probes: spec{probe(readiness, 0, 10, 3, 3)}, kind: readiness, resync: 5, want: "true at 11"},
		"successes keep their period":      {probes: spec{probe(readiness, 0, 10, 3, 3)}, kind: readiness, want: "true at 11"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.takes = tc.takes
				w.results(func(use kind, _ string) (bool, string, error) {
					age := time.Since(w.start).Seconds()
					return use == tc.kind && age >= tc.passes || use != tc.kind && age >= 40, "", nil
				})
				w.p.AddPod(pod(tc.probes...))
				w.runs("c1", time.Now())
				w.until(tc.syncEnds)
				w.want("")
				w.p.AddPod(pod(tc.probes...))

				got := "no result"
				for second := tc.syncEnds; second <= 1200 && got == "no result"; second++ {
					w.until(second)
					if second > 0 && second == tc.resync {
						w.p.AddPod(pod(tc.probes...))
						synctest.Wait()
					}
					if healthy, known := w.p.result("c1", tc.kind); known {
						got = fmt.Sprint(healthy, " at ", second)
					}
				}
				if got != tc.want {
					t.Errorf("got %s, want %s", got, tc.want)
				}
			})
		})
	}
}

func TestReadinessThresholds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(readiness, 0, 10, 2, 2)))
		synctest.Wait()
		wantResult(t, w.p.Readiness, "c1", "-")
		w.until(12)
		wantResult(t, w.p.Readiness, "c1", "true")
		w.results(always(false, "", nil))
		w.until(22)
		wantResult(t, w.p.Readiness, "c1", "true") // one failure of two
		w.results(always(true, "", nil))
		w.until(32)
		w.results(always(false, "", nil))
		w.until(42)
		wantResult(t, w.p.Readiness, "c1", "true") // not two in a row
		w.until(51)
		wantResult(t, w.p.Readiness, "c1", "false")
		w.results(always(true, "", nil))
		w.until(61)
		wantResult(t, w.p.Readiness, "c1", "false") // the retry at 52 is one success of two
		w.until(62)
		wantResult(t, w.p.Readiness, "c1", "true")
	})
}

func TestStartupHoldsTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.results(func(use kind, _ string) (bool, string, error) { return use != startup, "not yet", nil })
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(startup, 0, 10, 1, 30), probe(liveness, 0, 60, 1, 3), probe(readiness, 0, 60, 1, 3)))
		w.until(19.9)
		if got := w.events(); strings.Contains(got, "Readiness") || strings.Count(got, "Startup probe failed: not yet") != 1 {
			t.Errorf("want only startup probes, and an event only for the regular one:\n%s", got)
		}
		wantResult(t, w.p.Startup, "c1", "-")
		w.results(always(true, "", nil))
		w.until(79)
		// Ready as soon as startup has succeeded, and the startup probe does not run again.
		got := w.events()
		for _, line := range []string{"20 Startup c1 at 10.1.0.2", "20 Readiness c1 at 10.1.0.2", "20 update u1"} {
			if !strings.Contains(got, line) {
				t.Errorf("no %q in:\n%s", line, got)
			}
		}
		if strings.Count(got, "Startup") != 1 || strings.Count(got, "Readiness") != 1 {
			t.Errorf("probed too often:\n%s", got)
		}
		wantResult(t, w.p.Startup, "c1", "true")
		wantResult(t, w.p.Readiness, "c1", "true")
	})
}

func TestStartupFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.results(always(false, "no", nil))
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(startup, 0, 1, 1, 3), probe(liveness, 0, 1, 1, 1)))
		w.until(20)
		wantResult(t, w.p.Startup, "c1", "false")
		wantResult(t, w.p.Liveness, "c1", "-")
		if got := strings.Count(w.events(), "Startup c1"); got != 4 {
			t.Errorf("startup was probed %d times, want once at the start and once after each period", got)
		}
	})
}

func TestKubeletRestart(t *testing.T) {
	tests := []struct {
		name     string
		reported v1.PodStatus
		startup  string // the immediate result
	}{
		{"it had started", v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "app", ContainerID: "containerd://c1", Started: new(true)}}}, "true"},
		{"it had not started", v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "app", ContainerID: "containerd://c1", Started: new(false)}}}, "-"},
		{"another container had started", v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "app", ContainerID: "containerd://c0", Started: new(true)}}}, "-"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.results(always(false, "no", nil))
				w.runs("c1", time.Now().Add(-time.Hour))
				w.p.AddPod(pod(probe(startup, 0, 10, 1, 2), probe(readiness, 0, 10, 1, 2)))
				w.until(9.999)
				wantResult(t, w.p.Startup, "c1", "-") // the probe waits for the reported status
				if got := w.events(); got != "" {
					t.Errorf("probed before the container's state was known:\n%s", got)
				}
				w.mu.Lock()
				w.reported["u1"] = tt.reported
				w.mu.Unlock()
				w.p.AddPod(pod(probe(startup, 0, 10, 1, 2), probe(readiness, 0, 10, 1, 2)))
				synctest.Wait()
				wantResult(t, w.p.Startup, "c1", tt.startup)
				wantResult(t, w.p.Readiness, "c1", "-")
				w.until(40)
				requested := strings.Count(w.events(), "Startup c1")
				if started := tt.startup == "true"; started != (requested == 0) {
					t.Errorf("startup was probed %d times", requested)
				}
			})
		})
	}
}

// TestClockWasSetBack restarts the kubelet an hour before the start of its container.
func TestClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.results(always(true, "", nil))
		w.runs("c1", time.Now().Add(time.Hour))
		w.reported["u1"] = v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "app", ContainerID: "containerd://c1", Started: new(true)}}}
		w.p.AddPod(pod(probe(startup, 0, 10, 1, 2), probe(readiness, 5, 10, 1, 2)))
		w.until(15)
		wantResult(t, w.p.Readiness, "c1", "true")
		if got := w.events(); strings.Contains(got, "Startup c1 at") {
			t.Errorf("the startup probe ran again:\n%s", got)
		}
	})
}

// TestSpread checks that the probes of many existing containers start at different times, and at
// the same offsets on each restart.
func TestSpread(t *testing.T) {
	seen := map[time.Duration]bool{}
	for i := range 100 {
		k := key{uid: types.UID(fmt.Sprint("pod", i)), container: "app", kind: readiness}
		offset := k.offset(10 * time.Second)
		if offset < 0 || offset >= 10*time.Second || offset != k.offset(10*time.Second) {
			t.Fatalf("offset of %v = %s", k, offset)
		}
		seen[offset.Truncate(time.Second)] = true
	}
	if len(seen) < 8 {
		t.Errorf("100 probes begin in %d of 10 seconds", len(seen))
	}
}

func TestProbeError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.results(always(false, "", errAway))
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(liveness, 0, 10, 1, 1)))
		w.until(15)
		w.want("10 Liveness c1 at 10.1.0.2", "10 Liveness c1 at 10.1.0.2", "10 Liveness c1 at 10.1.0.2",
			"10 event Unhealthy on spec.containers{app}: Liveness probe errored and resulted in unknown state: runtime is away")
		wantResult(t, w.p.Liveness, "c1", "-")
	})
}

func TestWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.results(always(true, "redirected", nil))
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(readiness, 0, 10, 1, 1)))
		w.until(1)
		w.want("0 Readiness c1 at 10.1.0.2", "0 event ProbeWarning on spec.containers{app}: Readiness probe warning: redirected", "0 update u1")
		wantResult(t, w.p.Readiness, "c1", "true")
	})
}

// TestSlowContainer checks that a probe that takes longer than its period runs again immediately,
// but never concurrently.
func TestSlowContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.takes = 15 * time.Second
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(liveness, 0, 10, 1, 1)))
		w.until(41)
		w.want("10 Liveness c1 at 10.1.0.2", "25 Liveness c1 at 10.1.0.2", "25 update u1", "40 Liveness c1 at 10.1.0.2")
	})
}

func TestEndOfPods(t *testing.T) {
	spec := []func(*v1.Container){probe(startup, 0, 10, 1, 1), probe(liveness, 0, 10, 1, 1), probe(readiness, 0, 10, 1, 1)}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runs("c1", time.Now())
		w.p.AddPod(pod(spec...))
		w.until(1)
		w.p.Terminate("u1")
		w.events()
		w.results(always(false, "", nil))
		w.until(10)
		w.want("10 Readiness c1 at 10.1.0.2", "10 event Unhealthy on spec.containers{app}: Readiness probe failed: ", "10 update u1")
		wantResult(t, w.p.Liveness, "c1", "-")
		wantResult(t, w.p.Readiness, "c1", "false")

		t.Log("removed during a probe")
		w.mu.Lock()
		w.takes = 5 * time.Second
		w.mu.Unlock()
		w.until(12)
		w.p.RemovePod("u1")
		w.until(60)
		w.want("11 Readiness c1 at 10.1.0.2")
		wantResult(t, w.p.Readiness, "c1", "-")
		w.p.mu.Lock()
		defer w.p.mu.Unlock()
		if len(w.p.workers)+len(w.p.results) != 0 {
			t.Errorf("%d workers and %d results are left", len(w.p.workers), len(w.p.results))
		}
		if n, err := testutil.GatherAndCount(w.reg); err != nil || n != 0 {
			t.Errorf("%d series are left, %v", n, err)
		}
	})
}

func TestRemovedBeforeItBegan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newStillWorld(t)
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(liveness, 0, 10, 1, 1)))
		w.p.RemovePod("u1")
		w.p.AddPod(pod(probe(liveness, 0, 10, 1, 1)))
		w.run()
		w.until(11)
		w.want("10 Liveness c1 at 10.1.0.2", "10 update u1")
	})
}

func TestWaitsForTheContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		spec := probe(readiness, 0, 300, 1, 1)
		w.p.AddPod(pod(spec)) // not in the status cache yet
		w.until(2)
		w.reports(observed.ContainerStatus{ID: "c1", Name: "app", State: observed.Created})
		w.p.AddPod(pod(spec))
		w.until(3)
		w.runs("c1", time.Now())
		w.p.AddPod(pod(spec)) // the sync that follows the start
		w.until(4)
		w.want("3 Readiness c1 at 10.1.0.2", "3 update u1")

		t.Log("its state is unknown for a while")
		w.reports(observed.ContainerStatus{ID: "c1", Name: "app", State: observed.Unknown})
		w.until(310)
		w.want("")
		w.runs("c1", w.start.Add(3*time.Second))
		w.until(610)
		w.want("603 Readiness c1 at 10.1.0.2")

		t.Log("it is replaced, and the sync that did so goes on")
		w.runs("c2", time.Now())
		w.until(1000)
		w.want("")
		w.p.AddPod(pod(spec))
		w.want("1000 Readiness c2 at 10.1.0.2", "1000 update u1")
	})
}

func TestSidecarsAndHostNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		p := pod()
		p.Spec.HostNetwork = true
		side, once := v1.Container{Name: "side"}, v1.Container{Name: "once"}
		side.RestartPolicy = new(v1.ContainerRestartPolicyAlways)
		probe(liveness, 0, 10, 1, 1)(&side)
		probe(readiness, 0, 10, 1, 1)(&once) // rejected by API validation; must not run
		p.Spec.InitContainers = []v1.Container{side, once}
		w.results(always(false, "no", nil))
		w.reports(observed.ContainerStatus{ID: "s1", Name: "side", State: observed.Running, StartedAt: time.Now()},
			observed.ContainerStatus{ID: "o1", Name: "once", State: observed.Running, StartedAt: time.Now()})
		w.p.AddPod(p)
		w.until(11)
		w.want("10 Liveness s1 at 10.0.0.1", "10 event Unhealthy on spec.initContainers{side}: Liveness probe failed: no", "10 update u1")
	})
}

func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		n := 0
		w.results(func(kind, string) (bool, string, error) {
			n++
			return n > 1, "", nil
		})
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(readiness, 0, 10, 1, 3)))
		w.until(20)
		want := `
# HELP prober_probe_total Number of container probes, by probe type and result.
# TYPE prober_probe_total counter
prober_probe_total{container="app",namespace="default",pod="web",pod_uid="u1",probe_type="Readiness",result="failed"} 1
prober_probe_total{container="app",namespace="default",pod="web",pod_uid="u1",probe_type="Readiness",result="successful"} 2
`
		if err := testutil.GatherAndCompare(w.reg, strings.NewReader(want), "prober_probe_total"); err != nil {
			t.Error(err)
		}
		if n, err := testutil.GatherAndCount(w.reg, "prober_probe_duration_seconds"); err != nil || n != 1 {
			t.Errorf("%d series of durations, %v, want 1", n, err)
		}
	})
}

// TestSlowReader checks that updates are neither lost nor duplicated while the receiver is not
// reading.
func TestSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.cancel()
		synctest.Wait()
		p := w.p
		worker := newWorker(p, key{"u1", "app", readiness}, pod(), &v1.Container{}, &v1.Probe{})
		for i := range 100 {
			p.set(worker, "c1", i%2 == 0)
		}
		if len(p.changed) != 1 {
			t.Errorf("%d updates are pending, want 1", len(p.changed))
		}
	})
}

func (w *world) wantProblems(want string) {
	w.t.Helper()
	var got []string
	for _, p := range w.p.Problems() {
		got = append(got, fmt.Sprint(p.Severity, " ", p.Code))
	}
	if strings.Join(got, ", ") != want {
		w.t.Errorf("after %v: got %q, want %q", time.Since(w.start), got, want)
	}
}

func TestProbeCannotRun(t *testing.T) {
	for k, want := range map[kind]string{liveness: "warning ProbeCannotRun", readiness: "error ProbeCannotRun"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.results(always(false, "", errors.New("no such file")))
			w.runs("c1", time.Now())
			w.p.AddPod(pod(probe(k, 0, 10, 1, 3)))
			w.until(15)
			w.wantProblems("")
			w.until(35)
			w.wantProblems(want)
			w.results(always(true, "", nil))
			w.until(45)
			w.wantProblems("")
		})
	}
}

func TestReadinessFlapping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runs("c1", time.Now())
		for minute := range 7 { // A slow start is no loss of readiness.
			w.wantProblems("")
			w.results(always(minute%2 == 1, "", nil))
			w.p.AddPod(pod(probe(readiness, 0, 10, 1, 3)))
			w.until(float64(60*minute + 55))
		}
		w.wantProblems("warning ReadinessFlapping")
		w.results(always(true, "", nil))
		w.until(20 * 60)
		w.wantProblems("")
	})
}

func TestNextDue(t *testing.T) {
	exec := v1.ProbeHandler{Exec: &v1.ExecAction{}}
	for name, tc := range map[string]struct {
		probe       v1.Probe
		ok          bool
		began, want int64 // in milliseconds
	}{
		"moves to an earlier tick": {v1.Probe{PeriodSeconds: 10}, true, 3700, 10_000},
		"late timer":               {v1.Probe{PeriodSeconds: 10}, true, 5020, 15_000},
		"early timer":              {v1.Probe{PeriodSeconds: 10}, true, 4999, 15_000},
		"odd period":               {v1.Probe{PeriodSeconds: 7}, true, 3700, 11_000},
		"short period":             {v1.Probe{PeriodSeconds: 2}, true, 3700, 5700},
		"failure":                  {v1.Probe{PeriodSeconds: 10}, false, 3700, 13_700},
		"below the threshold":      {v1.Probe{PeriodSeconds: 10, SuccessThreshold: 2}, true, 3700, 13_700},
		"exec":                     {v1.Probe{PeriodSeconds: 10, ProbeHandler: exec}, true, 3700, 13_700},
	} {
		s := schedule{probe: &tc.probe, lastOK: tc.ok, streak: 1}
		if got := s.nextDue(time.UnixMilli(tc.began)).UnixMilli(); got != tc.want {
			t.Errorf("%s: the next probe is at %d ms, want %d", name, got, tc.want)
		}
	}
}
