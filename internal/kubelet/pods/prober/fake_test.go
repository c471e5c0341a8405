package prober

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errAway = errors.New("runtime is away")

// world is a Prober's environment: probe results, the runtime's statuses, the reported statuses,
// and a trace whose lines begin with the seconds since the start.
type world struct {
	t      *testing.T
	p      *Prober
	start  time.Time
	cancel context.CancelFunc
	reg    *prometheus.Registry

	mu       sync.Mutex
	result   func(use kind, id string) (bool, string, error)
	takes    time.Duration // duration of a probe
	statuses map[types.UID]*observed.Status
	reported map[types.UID]v1.PodStatus
	trace    []string
}

// newWorld runs a Prober among fakes until the test ends. It must be called
// inside a bubble.
func newWorld(t *testing.T) *world {
	w := newStillWorld(t)
	w.run()
	return w
}

// newStillWorld is like newWorld, but does not start the prober.
func newStillWorld(t *testing.T) *world {
	w := &world{
		t: t, start: time.Now(), reg: prometheus.NewRegistry(),
		result:   func(kind, string) (bool, string, error) { return true, "", nil },
		statuses: map[types.UID]*observed.Status{}, reported: map[types.UID]v1.PodStatus{},
	}
	w.p = New(Config{
		Handler: w, Statuses: w, Reported: reportedWorld{w}, Events: w, Metrics: w.reg,
		HostIP: func() string { return "10.0.0.1" }, Log: slog.New(slog.DiscardHandler),
	})
	return w
}

// run runs the prober until the test ends.
func (w *world) run() {
	t := w.t
	ctx, cancel := context.WithCancel(t.Context())
	w.cancel = cancel
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := w.p.Run(ctx); err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case uid := <-w.p.Updates():
				w.mu.Lock()
				w.note("update %s", uid)
				w.mu.Unlock()
			}
		}
	})
	t.Cleanup(func() { cancel(); wg.Wait() })
}

// note appends to the trace. The caller holds w.mu.
func (w *world) note(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf("%g ", time.Since(w.start).Seconds())+fmt.Sprintf(format, args...))
}

// events returns and clears the trace.
func (w *world) events() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	trace := w.trace
	w.trace = nil
	slices.SortFunc(trace, func(a, b string) int {
		// The order of simultaneous events does not matter.
		return cmp.Or(cmp.Compare(moment(a), moment(b)), strings.Compare(a, b))
	})
	return strings.Join(trace, "\n")
}

// moment returns the time of a trace line.
func moment(line string) float64 {
	text, _, _ := strings.Cut(line, " ")
	at, err := strconv.ParseFloat(text, 64)
	if err != nil {
		panic(err) // written by note
	}
	return at
}

func (w *world) Probe(ctx context.Context, probe *v1.Probe, _ *v1.Container, id, ip string) (bool, string, error) {
	w.mu.Lock()
	use := kind(probe.Exec.Command[0])
	w.note("%s %s at %s", use, id, ip)
	result, takes := w.result, w.takes
	w.mu.Unlock()
	if takes > 0 {
		timer := time.NewTimer(takes)
		defer timer.Stop()
		select {
		case <-ctx.Done():
			return false, "", ctx.Err()
		case <-timer.C:
		}
	}
	return result(use, id)
}

func (w *world) Eventf(object runtime.Object, _, reason, format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.note("event %s on %s: %s", reason, object.(*v1.ObjectReference).FieldPath, fmt.Sprintf(format, args...))
}

func (w *world) Get(uid types.UID) (*observed.Status, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if status, ok := w.statuses[uid]; ok {
		return status, nil
	}
	return &observed.Status{UID: uid}, nil
}

type reportedWorld struct{ *world }

func (w reportedWorld) Get(uid types.UID) (v1.PodStatus, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	status, ok := w.reported[uid]
	return status, ok
}

// results sets the outcome of probes.
func (w *world) results(f func(use kind, id string) (bool, string, error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.result = f
}

func always(ok bool, output string, err error) func(kind, string) (bool, string, error) {
	return func(kind, string) (bool, string, error) { return ok, output, err }
}

// runs reports a container of pod u1 as running since a given time.
func (w *world) runs(id string, since time.Time) {
	w.reports(observed.ContainerStatus{ID: id, Name: "app", State: observed.Running, StartedAt: since})
}

func (w *world) reports(containers ...observed.ContainerStatus) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Probes go to the address of the node's family, whatever the runtime's order.
	w.statuses["u1"] = &observed.Status{UID: "u1", IPs: []string{"fd00::2", "10.1.0.2"}, Containers: containers}
}

func pod(change ...func(*v1.Container)) *v1.Pod {
	p := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{UID: "u1", Name: "web", Namespace: "default"},
		Spec:       v1.PodSpec{Containers: []v1.Container{{Name: "app"}}},
	}
	for _, f := range change {
		f(&p.Spec.Containers[0])
	}
	return p
}

// probe builds a probe with the API's defaults; times are in seconds.
func probe(use kind, delay, period, successes, failures int32) func(*v1.Container) {
	return func(c *v1.Container) {
		p := &v1.Probe{
			ProbeHandler:        v1.ProbeHandler{Exec: &v1.ExecAction{Command: []string{string(use)}}},
			InitialDelaySeconds: delay, PeriodSeconds: period, SuccessThreshold: successes, FailureThreshold: failures, TimeoutSeconds: 1,
		}
		switch use {
		case startup:
			c.StartupProbe = p
		case liveness:
			c.LivenessProbe = p
		case readiness:
			c.ReadinessProbe = p
		}
	}
}
