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

// attempts is how often a probe is run before an error is reported, as upstream.
const attempts = 3

// A phase is a worker's progress with one run of its container.
//
//	                 startup probe              liveness failed,
//	                 has succeeded              or startup decided
//	awaitingStartup ───────────────► probing ─────────────────────► done
//	       ▲                            │                             │
//	       └──── container replaced ────┴─────────────────────────────┘
type phase int

const (
	awaitingStartup phase = iota
	probing
	// A worker that is done does not probe: an exec in a container that is being killed can corrupt it
	// (kubernetes/kubernetes#21751), and a startup probe has only one result.
	done
)

// A worker runs one probe of one container.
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
	target   string // the container that was running at the last AddPod; may be empty
	resultID string // the container for which p.results contains this worker's result
	symptoms symptoms

	// Accessed only by the worker's goroutine.
	id       string // the container last seen
	phase    phase
	schedule schedule
}

func newWorker(p *Prober, name key, pod *v1.Pod, c *v1.Container, probe *v1.Probe) *worker {
	return &worker{p: p, key: name, pod: pod, c: c, probe: probe, wake: notify.NewSignal()}
}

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
			w.schedule.hasten()
		case <-timer.C:
		}
		timer.Stop()
		if next := w.step(ctx, time.Now()); !next.IsZero() {
			timer.Reset(time.Until(next))
		}
	}
}

// step probes the container if that is due. It returns the time of the next step, or zero if the worker
// has nothing to do until it is woken.
func (w *worker) step(ctx context.Context, now time.Time) time.Time {
	target := w.p.target(w)
	status, _ := w.p.cfg.Statuses.Get(w.key.uid) // the last known status is good enough
	container := status.Container(w.key.container)
	if container == nil || container.ID != target || container.State != observed.Running {
		w.p.setError(w, nil)
		if target == "" {
			return time.Time{}
		}
		return now.Add(period(w.probe)) // the runtime may have lost sight of the container only briefly
	}

	if container.ID != w.id && !w.adopt(container, now) {
		return time.Time{}
	}
	if w.phase == awaitingStartup && w.hasStarted() {
		w.phase = probing
		w.schedule.begin(now)
	}
	if w.phase == probing {
		w.adoptStartupResult(container) // at each step, because a static pod's mirror may arrive late
	}
	if w.phase == probing && !now.Before(w.schedule.next()) {
		w.runProbe(ctx, w.ip(status), now)
	}
	if w.phase != probing {
		return time.Time{}
	}
	return w.schedule.next()
}

// adopt resets the worker for a new container. It returns false while it is unknown whether that
// container has already passed its startup probe.
func (w *worker) adopt(c *observed.ContainerStatus, now time.Time) bool {
	if w.predatesKubelet(c) && w.key.kind == startup {
		if _, known := w.p.cfg.Reported.Get(w.key.uid); !known {
			return false
		}
	}
	w.p.forget(w)
	w.id = c.ID
	w.phase = awaitingStartup

	delay := seconds(w.probe.InitialDelaySeconds)
	w.schedule = schedule{kind: w.key.kind, probe: w.probe, earliest: now.Add(delay), counted: now.Add(delay)}
	if !c.StartedAt.IsZero() {
		// The age is negative if the clock has been set back. A time derived from now follows no later change of the clock.
		age := max(now.Sub(c.StartedAt), 0)
		w.schedule.earliest = now.Add(delay - age)
	}
	if w.predatesKubelet(c) {
		w.schedule.earliest = latest(w.schedule.earliest, now.Add(w.key.offset(period(w.probe))))
		w.schedule.counted = w.schedule.earliest
	}
	return true
}

// predatesKubelet reports whether a previous kubelet process started the container. After the clock was set
// back, such a container's start is in the future.
func (w *worker) predatesKubelet(c *observed.ContainerStatus) bool {
	return !c.StartedAt.IsZero() && (c.StartedAt.Before(w.p.began) || c.StartedAt.After(time.Now()))
}

// adoptStartupResult marks a startup probe as successful if a previous kubelet process reported its
// container as started. Probing again long after startup could kill the container.
func (w *worker) adoptStartupResult(c *observed.ContainerStatus) {
	if w.key.kind != startup || !w.predatesKubelet(c) {
		return
	}
	if reported, _ := w.p.cfg.Reported.Get(w.key.uid); reportedStarted(&reported, w.key.container, c.ID) {
		w.p.setError(w, nil)
		w.phase = done
		w.p.set(w, c.ID, true)
	}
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

// hasStarted reports whether the probe need not wait for the container's startup probe.
func (w *worker) hasStarted() bool {
	if w.key.kind == startup || w.c.StartupProbe == nil {
		return true
	}
	healthy, _ := w.p.Startup(w.id)
	return healthy
}

// ip returns the address at which the container is probed.
func (w *worker) ip(status *observed.Status) string {
	if w.pod.Spec.HostNetwork {
		return w.p.cfg.HostIP()
	}
	ips := status.PodIPs(w.p.cfg.HostIP())
	if len(ips) == 0 {
		return ""
	}
	return ips[0]
}

// runProbe probes the container and stores the result once the threshold is reached.
func (w *worker) runProbe(ctx context.Context, ip string, began time.Time) {
	if w.frozenSince(began) {
		w.schedule.skip(began)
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
		w.schedule.skip(began)
		return
	}
	w.p.metrics.observe(w, ok, err, time.Since(began))
	w.p.setError(w, err)
	if ok || err != nil || w.schedule.isRegular(began) {
		w.report(ok, output, err)
	}
	if err != nil {
		w.schedule.skip(began) // an unknown result changes nothing
		return
	}

	if !w.schedule.record(ok, began, time.Now()) {
		return
	}
	if w.key.kind == startup || (w.key.kind == liveness && !ok) {
		w.phase = done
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
		event(reason.Unhealthy, "%s", reason.ProbeErrored(string(w.key.kind), err))
	case !ok:
		log.Debug("Probe failed", "output", output)
		event(reason.Unhealthy, "%s", reason.ProbeFailed(string(w.key.kind), output))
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
