package podsync

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
)

func TestGracePeriod(t *testing.T) {
	probe := &v1.Probe{TerminationGracePeriodSeconds: new(int64(3))}
	tests := map[string]struct {
		spec, deletion *int64
		probe          *v1.Probe
		want           time.Duration
	}{
		"default":                   {want: 30 * time.Second},
		"pod's":                     {spec: new(int64(7)), want: 7 * time.Second},
		"deletion's":                {spec: new(int64(7)), deletion: new(int64(2)), probe: probe, want: 2 * time.Second},
		"probe's":                   {spec: new(int64(7)), probe: probe, want: 3 * time.Second},
		"probe that does not say":   {spec: new(int64(7)), probe: &v1.Probe{}, want: 7 * time.Second},
		"deletion's, which is none": {spec: new(int64(7)), deletion: new(int64(0)), want: 0},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			pod := &v1.Pod{}
			pod.Spec.TerminationGracePeriodSeconds, pod.DeletionGracePeriodSeconds = test.spec, test.deletion
			if got := gracePeriod(pod, test.probe); got != test.want {
				t.Errorf("got %v, want %v", got, test.want)
			}
		})
	}
}

// liveProbes is a prober that records its calls.
type liveProbes struct {
	planProbes
	w *world
}

func (p *liveProbes) AddPod(*v1.Pod)      { p.w.recordFailure("add probes") }
func (p *liveProbes) Terminate(types.UID) { p.w.recordFailure("end liveness") }
func (p *liveProbes) RemovePod(types.UID) { p.w.recordFailure("remove probes") }

func TestFailingLivenessBacksOff(t *testing.T) {
	probes := &liveProbes{planProbes: planProbes{results: map[string]string{}}}
	w := newWorld(t, func(c *Config) { c.Probes, c.CrashBackoff, c.MaxCrashBackoff = probes, time.Hour, time.Hour })
	probes.w = w
	w.main().LivenessProbe = &v1.Probe{}
	w.mustSync()
	fail := func() {
		probes.results[w.newest("main").ID] = "dead"
		w.mustSync()
	}
	fail()
	w.wantRunning("main")
	fail()
	w.wantWait("main", "CrashLoopBackOff", "back-off 1h0m0s")
	w.mustSync()
	w.wantWait("main", "CrashLoopBackOff", "back-off 1h0m0s")
}

func TestLiveness(t *testing.T) {
	probes := &liveProbes{planProbes: planProbes{results: map[string]string{}}}
	w := newWorld(t, func(c *Config) { c.Probes = probes })
	probes.w = w
	w.main().LivenessProbe = &v1.Probe{TerminationGracePeriodSeconds: new(int64(4))}
	w.mustSync()
	first := w.newest("main").ID
	probes.results[first] = "dead"

	graces := make(chan int64, 10)
	w.fake.Inject(crifake.Fault{Op: "StopContainer", Match: func(req any) bool {
		graces <- req.(*runtimeapi.StopContainerRequest).GetTimeout()
		return false
	}})
	w.mustSync()
	if got := <-graces; got != 4 {
		t.Errorf("got a grace period of %d s, want the probe's 4", got)
	}
	if got := w.newest("main"); got.ID == first || got.RestartCount != 1 {
		t.Errorf("got %s with %d restarts, want another with one", got.ID, got.RestartCount)
	}
	w.wantEvents("Normal Killing Container main failed liveness probe, will be restarted")

	if err := w.SyncTerminating(t.Context(), w.pod, w.inspect(), new(int64(2))); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(w.log, []string{"add probes", "add probes", "end liveness", "remove probes"}); diff != "" {
		t.Errorf("got -, want +:\n%s", diff)
	}
}

// A meetingRuntime completes no stop before the expected number of stops has begun.
type meetingRuntime struct {
	*cri.Runtime
	begun *sync.WaitGroup
}

func (m meetingRuntime) StopContainer(ctx context.Context, id string, grace time.Duration) error {
	m.begun.Done()
	m.begun.Wait()
	return m.Runtime.StopContainer(ctx, id, grace)
}

func TestFailedContainersStopTogether(t *testing.T) {
	probes := planProbes{results: map[string]string{}}
	var begun sync.WaitGroup
	w := newWorld(t, func(c *Config) { c.Probes, c.Runtime = probes, meetingRuntime{c.Runtime.(*cri.Runtime), &begun} })
	w.pod.Spec.Containers = append(w.pod.Spec.Containers, v1.Container{Name: "other", Image: image})
	w.mustSync()
	for _, c := range w.inspect().Containers {
		probes.results[c.ID] = "dead"
		begun.Add(1)
	}
	w.mustSync()
	if main, other := w.newest("main"), w.newest("other"); main.RestartCount != 1 || other.RestartCount != 1 {
		t.Errorf("got %d and %d restarts, want one each", main.RestartCount, other.RestartCount)
	}
}

// A worker cancels its step if the pod is deleted or its grace period shrinks.
func TestHookOfACancelledStep(t *testing.T) {
	hook := &v1.LifecycleHandler{Exec: &v1.ExecAction{Command: []string{"hook"}}}
	for name, tc := range map[string]struct {
		lifecycle v1.Lifecycle
		want      []string
	}{
		"preStop runs again":     {v1.Lifecycle{PreStop: hook}, []string{"ExecSync", "StopContainer"}},
		"postStart is abandoned": {v1.Lifecycle{PostStart: hook}, []string{"StopContainer"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			w.main().Lifecycle = &tc.lifecycle
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			remove := w.fake.Inject(crifake.Fault{Op: "ExecSync", Hang: true, Match: func(any) bool {
				cancel()
				return true
			}})
			_, err := w.SyncPod(ctx, w.pod, nil, w.inspect())
			if err == nil {
				err = w.SyncTerminating(ctx, w.pod, w.inspect(), nil)
			}
			if !errors.Is(err, context.Canceled) {
				t.Fatalf("got %v, want a cancelled step", err)
			}

			remove()
			w.fake.ForgetCalls()
			if err := w.SyncTerminating(t.Context(), w.pod, w.inspect(), nil); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(w.fake.Calls("ExecSync", "StopContainer"), tc.want); diff != "" {
				t.Errorf("got -, want +:\n%s", diff)
			}
		})
	}
}
