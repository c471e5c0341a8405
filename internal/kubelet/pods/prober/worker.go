package prober

import (
	"context"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	// attempts is how often a probe is run before an error is reported, as upstream.
	attempts = 3

	// maxPollInterval bounds the wait for a container that is not running. AddPod normally wakes
	// the worker; the poll is a fallback.
	maxPollInterval = 10 * time.Second

	// minAlignedPeriod is the shortest period for which a shift by half a second does not matter.
	minAlignedPeriod = 5 * time.Second

	// sharedTick is the interval at which most probes of healthy containers run. It divides the usual periods.
	sharedTick = 5 * time.Second
)

// A worker runs one probe of one container.
//
//	         container runs, startup          due
//	         probe has succeeded        ┌────────────┐
//	polling ─────────────────────► waiting           ▼
//	 ▲   ▲                          │   ▲         probing
//	 │   └── container exited or ───┘   └─ result ─┘ │ liveness failed, or
//	 │       was replaced                            ▼ startup decided
//	 └────────────── container replaced ───────── paused
//
// A paused worker does not probe: an exec in a container that is being killed can corrupt it
// (kubernetes/kubernetes#21751), and a startup probe is done after its first result.
type worker struct {
	p     *Prober
	key   key
	pod   *v1.Pod
	c     *v1.Container
	probe *v1.Probe
	wake  notify.Signal // recheck the container now

	// Guarded by p.mu.
	removed  bool
	cancel   func() // nil until started
	resultID string // the container for which p.results contains this worker's result
	symptoms symptoms

	// Accessed only by the worker's goroutine.
	id     string    // the container last seen
	due    time.Time // time of the next probe
	paused bool
	lastOK bool // the last result
	streak int  // how many consecutive probes had that result
}

func newWorker(p *Prober, name key, pod *v1.Pod, c *v1.Container, probe *v1.Probe) *worker {
	return &worker{p: p, key: name, pod: pod, c: c, probe: probe, wake: notify.NewSignal()}
}

func (w *worker) period() time.Duration { return seconds(max(w.probe.PeriodSeconds, 1)) }

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

// run probes until ctx is done.
func (w *worker) run(ctx context.Context) {
	defer w.p.metrics.forget(w)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		case <-timer.C:
		}
		timer.Reset(w.step(ctx, time.Now()))
	}
}

// step probes the container if that is due, and returns the delay before the next step.
func (w *worker) step(ctx context.Context, now time.Time) time.Duration {
	poll := min(w.period(), maxPollInterval)
	status, _ := w.p.cfg.Statuses.Get(w.key.uid) // the last known status is good enough
	container := status.Container(w.key.container)
	if container == nil || container.ID == "" || container.State == observed.Created {
		return poll
	}
	if container.ID != w.id && !w.adopt(container, now) {
		return poll
	}
	if container.State != observed.Running || w.paused || w.awaitsStartup() {
		w.p.setError(w, nil)
		return poll
	}
	if wait := w.due.Sub(now); wait > 0 {
		return wait
	}
	if w.adoptStartupResult(container) { // a static pod's mirror may have arrived since adopt
		return poll
	}
	w.runProbe(ctx, w.ip(status))
	w.due = w.nextDue(now)
	return max(time.Until(w.due), 0)
}

// nextDue returns the time of the probe that follows one which began at now. The probes of healthy
// containers move to a common tick, so that they wake the node together: to the preceding sharedTick if
// that divides their period, and otherwise to the nearest whole second. Exec probes are too heavy to be
// run in bursts, and results count toward a threshold at their exact period.
func (w *worker) nextDue(now time.Time) time.Time {
	due := now.Add(w.period())
	if !w.lastOK || w.streak < int(w.probe.SuccessThreshold) || w.probe.Exec != nil || w.period() < minAlignedPeriod {
		return due
	}
	tick := time.Second
	if w.period()%sharedTick == 0 {
		tick = sharedTick
	}
	// The half second also keeps a probe on its tick if the timer has fired early.
	return notify.Align(due.Add(time.Second/2-tick), tick, 0)
}

// adopt resets the worker for a new container. It returns false while it is unknown whether that
// container has already passed its startup probe.
func (w *worker) adopt(c *observed.ContainerStatus, now time.Time) bool {
	predatesKubelet := !c.StartedAt.IsZero() && c.StartedAt.Before(w.p.began)
	if predatesKubelet && w.key.kind == startup {
		if _, known := w.p.cfg.Reported.Get(w.key.uid); !known {
			return false
		}
	}
	w.p.forget(w)
	w.id = c.ID
	w.paused = false
	w.streak = 0
	w.due = now
	if !c.StartedAt.IsZero() {
		w.due = c.StartedAt.Add(seconds(w.probe.InitialDelaySeconds))
	}
	if predatesKubelet {
		if spread := now.Add(w.key.offset(w.period())); w.due.Before(spread) {
			w.due = spread
		}
	}
	w.adoptStartupResult(c)
	return true
}

// adoptStartupResult marks a startup probe as successful if a previous kubelet process reported its
// container as started. It reports whether it did so. Probing again long after startup could kill the
// container.
func (w *worker) adoptStartupResult(c *observed.ContainerStatus) bool {
	if w.key.kind != startup || c.StartedAt.IsZero() || !c.StartedAt.Before(w.p.began) {
		return false
	}
	if reported, _ := w.p.cfg.Reported.Get(w.key.uid); !reportedStarted(&reported, w.key.container, c.ID) {
		return false
	}
	w.paused = true
	w.p.set(w, c.ID, true)
	return true
}

// reportedStarted reports whether status shows the container as started.
func reportedStarted(status *v1.PodStatus, name, id string) bool {
	for _, list := range [][]v1.ContainerStatus{status.ContainerStatuses, status.InitContainerStatuses} {
		for i := range list {
			if list[i].Name == name && strings.HasSuffix(list[i].ContainerID, "://"+id) {
				return list[i].Started != nil && *list[i].Started
			}
		}
	}
	return false
}

// awaitsStartup reports whether the probe waits for the container's startup probe.
func (w *worker) awaitsStartup() bool {
	if w.key.kind == startup || w.c.StartupProbe == nil {
		return false
	}
	healthy, _ := w.p.Startup(w.id)
	return !healthy
}

// ip returns the address at which the container is probed.
func (w *worker) ip(status *observed.Status) string {
	if w.pod.Spec.HostNetwork {
		return w.p.cfg.HostIP()
	}
	if len(status.IPs) == 0 {
		return ""
	}
	return status.IPs[0]
}

// runProbe probes the container and stores the result once the threshold is reached.
func (w *worker) runProbe(ctx context.Context, ip string) {
	began := time.Now()
	if w.frozenSince(began) {
		return
	}
	var ok bool
	var output string
	var err error
	for range attempts {
		ok, output, err = w.p.cfg.Handler.Probe(ctx, w.probe, w.c, w.id, ip)
		if err == nil || ctx.Err() != nil {
			break
		}
	}

	if ctx.Err() != nil || w.frozenSince(began) {
		return
	}
	w.p.metrics.observe(w, ok, err, time.Since(began))
	w.report(ok, output, err)
	w.p.setError(w, err)
	if err != nil {
		return // an unknown result changes nothing
	}
	if ok != w.lastOK {
		w.streak = 0
	}
	w.lastOK = ok
	w.streak++
	threshold := w.probe.FailureThreshold
	if ok {
		threshold = w.probe.SuccessThreshold
	}

	if w.streak < int(threshold) {
		return
	}
	if w.key.kind == startup || (w.key.kind == liveness && !ok) {
		w.paused = true
	}
	w.p.set(w, w.id, ok)
}

func (w *worker) frozenSince(start time.Time) bool {
	return w.p.cfg.Frozen != nil && w.p.cfg.Frozen(w.key.uid, start)
}

// report logs an error, failure or warning and emits its event.
func (w *worker) report(ok bool, output string, err error) {
	log := w.p.cfg.Log.With("pod", w.pod.Namespace+"/"+w.pod.Name, "container", w.key.container, "probe", string(w.key.kind))
	event := func(why, format string, args ...any) {
		w.p.cfg.Events.Eventf(w.reference(), v1.EventTypeWarning, why, format, args...)
	}
	switch {
	case err != nil:
		log.Debug("Probe errored", "err", err)
		event(reason.Unhealthy, "%s probe errored and resulted in %s state: %s", w.key.kind, "unknown", err)
	case !ok:
		log.Debug("Probe failed", "output", output)
		event(reason.Unhealthy, "%s probe failed: %s", w.key.kind, output)
	case output != "":
		log.Debug("Probe warned", "output", output)
		event(reason.ProbeWarning, "%s probe warning: %s", w.key.kind, output)
	}
}

// reference returns the object reference for the container's events.
func (w *worker) reference() *v1.ObjectReference {
	list := "containers"
	for i := range w.pod.Spec.InitContainers {
		if w.pod.Spec.InitContainers[i].Name == w.key.container {
			list = "initContainers"
		}
	}
	return &v1.ObjectReference{
		Kind: "Pod", APIVersion: "v1", Namespace: w.pod.Namespace, Name: w.pod.Name, UID: w.pod.UID,
		ResourceVersion: w.pod.ResourceVersion, FieldPath: fmt.Sprintf("spec.%s{%s}", list, w.key.container),
	}
}
