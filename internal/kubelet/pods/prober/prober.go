// Package prober runs the startup, liveness and readiness probes of containers and stores their
// results.
//
// It reads the status cache and the pods' reported statuses, and emits events. Results are looked
// up by container ID. When one changes, the pod's UID is sent on Updates.
//
// A result is known only once the probe's threshold has been reached. Until then, including after a
// kubelet restart, callers retain the previous state, so a restart neither makes a pod unready nor
// kills a container.
//
// No probe kills a container earlier than upstream's could, and a success counts immediately; see [schedule].
//
// Run's goroutine sends the updates and starts one goroutine per probe. That goroutine owns the
// probe's timer and counters, and exits when the probe is removed or the context is done. All
// methods are safe for concurrent use.
package prober

import (
	"context"
	"hash/fnv"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// handler probes a container once. output is the cause of a failure, or a warning if ok is true. An
// error means that the result is unknown. Calls are concurrent, and each is bounded by its context
// and the probe's timeout.
type handler interface {
	Probe(ctx context.Context, probe *v1.Probe, c *v1.Container, containerID, podIP string) (ok bool, output string, err error)
}

// statuses is the status cache. It does not block.
type statuses interface {
	Get(uid types.UID) (*observed.Status, error)
}

// reportedStatuses returns the status that was or will be sent to the API server. It does not
// block.
type reportedStatuses interface {
	Get(uid types.UID) (v1.PodStatus, bool)
}

// events is the part of record.EventRecorder that the prober uses.
type events interface {
	Eventf(object runtime.Object, eventType, reason, format string, args ...any)
}

// Config configures a Prober. All fields except Frozen and Metrics are required.
type Config struct {
	Handler  handler
	Statuses statuses
	Reported reportedStatuses
	Events   events
	HostIP   func() string         // the address of hostNetwork pods
	Metrics  prometheus.Registerer // optional
	Log      *slog.Logger

	// Frozen reports whether a pod has been frozen, as for a backup, at any time since start. A frozen
	// pod is not probed, and the result of a probe that overlaps a freeze is discarded.
	Frozen func(uid types.UID, start time.Time) bool
}

// A kind is a probe type.
type kind string

// The probe types, spelled as in events.
const (
	startup   kind = "Startup"
	liveness  kind = "Liveness"
	readiness kind = "Readiness"
)

// A key identifies a probe.
type key struct {
	uid       types.UID
	container string
	kind      kind
}

// offset returns the probe's initial delay within its period after a kubelet restart, so that
// probes do not all run at once. It is stable across restarts.
func (k key) offset(period time.Duration) time.Duration {
	if period <= 0 {
		return 0
	}
	h := fnv.New64a()
	for _, part := range []string{string(k.uid), k.container, string(k.kind)} {
		_, _ = h.Write([]byte(part + "\x00")) // never fails
	}
	return time.Duration(h.Sum64() % uint64(period))
}

// A Prober runs the probes of all pods.
type Prober struct {
	cfg     Config
	metrics *metrics
	// began is when the Prober was created. A container that started earlier was started by a previous
	// kubelet process.
	began time.Time

	updates chan types.UID // unbuffered; the field changed queues the updates
	wake    notify.Signal  // Run has a worker to start or an update to send

	mu        sync.Mutex // guards the fields below
	workers   map[key]*worker
	unstarted []*worker
	results   map[string]map[kind]bool // by container ID
	changed   []types.UID              // pods with an unsent update, without duplicates
}

// New returns a Prober without pods. Call Run to start it.
func New(cfg Config) *Prober {
	return &Prober{
		cfg:     cfg,
		metrics: newMetrics(cfg.Metrics),
		began:   time.Now(),
		updates: make(chan types.UID),
		wake:    notify.NewSignal(),
		workers: map[key]*worker{},
		results: map[string]map[kind]bool{},
	}
}

// AddPod starts to probe those of a pod's containers and sidecars that are running now. It does not block.
//
// Each sync of the pod calls it before starting anything. So a container is first probed after the sync that started
// it, when its postStart hook has returned and the containers that it may depend on have been started too.
func (p *Prober) AddPod(pod *v1.Pod) {
	status, _ := p.cfg.Statuses.Get(pod.UID) // the last known status is good enough
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range pod.Spec.InitContainers {
		c := &pod.Spec.InitContainers[i]
		if c.RestartPolicy != nil && *c.RestartPolicy == v1.ContainerRestartPolicyAlways {
			p.addLocked(pod, c, status)
		}
	}
	for i := range pod.Spec.Containers {
		p.addLocked(pod, &pod.Spec.Containers[i], status)
	}
}

func (p *Prober) addLocked(pod *v1.Pod, c *v1.Container, status *observed.Status) {
	var target string
	if run := status.Container(c.Name); run != nil && run.State == observed.Running {
		target = run.ID
	}
	for k, probe := range map[kind]*v1.Probe{startup: c.StartupProbe, liveness: c.LivenessProbe, readiness: c.ReadinessProbe} {
		if probe == nil {
			continue
		}
		name := key{pod.UID, c.Name, k}
		w := p.workers[name]
		if w == nil {
			w = newWorker(p, name, pod, c, probe)
			p.workers[name] = w
			p.unstarted = append(p.unstarted, w)
		}
		w.target = target
		w.wake.Notify()
	}
	p.wake.Notify()
}

// Terminate stops the startup and liveness probes, which a stopping container may well fail.
// Readiness probes continue until RemovePod, so that a terminating pod becomes unready when its
// probe fails.
func (p *Prober) Terminate(uid types.UID) { p.remove(uid, startup, liveness) }

// RemovePod stops all probes of a pod and drops their results. It does not wait for a probe in
// progress, whose result is discarded.
func (p *Prober) RemovePod(uid types.UID) { p.remove(uid, startup, liveness, readiness) }

func (p *Prober) remove(uid types.UID, kinds ...kind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, w := range p.workers {
		if name.uid != uid {
			continue
		}
		for _, k := range kinds {
			if name.kind != k {
				continue
			}
			delete(p.workers, name)
			p.forgetLocked(w.resultID, k)
			w.removed = true
			if w.cancel != nil {
				w.cancel()
			}
		}
	}
}

// target returns the ID of the container that a worker may probe, or "".
func (p *Prober) target(w *worker) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return w.target
}

// Startup returns the result of a container's startup probe. known is false before the first
// result.
func (p *Prober) Startup(containerID string) (healthy, known bool) {
	return p.result(containerID, startup)
}

// Liveness returns the result of a container's liveness probe. known is false before the first
// result.
func (p *Prober) Liveness(containerID string) (healthy, known bool) {
	return p.result(containerID, liveness)
}

// Readiness returns the result of a container's readiness probe. known is false before the first
// result.
func (p *Prober) Readiness(containerID string) (healthy, known bool) {
	return p.result(containerID, readiness)
}

func (p *Prober) result(containerID string, k kind) (healthy, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	healthy, known = p.results[containerID][k]
	return healthy, known
}

// Updates returns the channel of pods whose results have changed. Updates are coalesced per pod and
// never lost, however slow the receiver is. The channel is never closed.
func (p *Prober) Updates() <-chan types.UID { return p.updates }

// Run runs the probes until ctx is done and all of them have stopped.
func (p *Prober) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	var offered types.UID // the update that waits for the receiver; empty if none
	for {
		for _, w := range p.takeUnstarted() {
			wctx, cancel := context.WithCancel(ctx)
			if !p.setCancel(w, cancel) {
				cancel()
				continue
			}
			wg.Go(func() {
				defer cancel()
				w.run(wctx)
			})
		}
		if offered == "" {
			offered = p.takeChanged()
		}
		var announce chan<- types.UID // nil disables the send below
		if offered != "" {
			announce = p.updates
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
		case announce <- offered:
			offered = ""
		}
	}
}

func (p *Prober) takeUnstarted() []*worker {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := p.unstarted
	p.unstarted = nil
	return taken
}

// setCancel stores a worker's cancel function. It returns false if the worker was removed before it
// started.
func (p *Prober) setCancel(w *worker, cancel context.CancelFunc) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.cancel = cancel
	return !w.removed
}

// takeChanged dequeues the next pod to send on updates, if any. A result that changes while the
// send is pending queues the pod again, because the receiver may already have read the old result.
func (p *Prober) takeChanged() types.UID {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.changed) == 0 {
		return ""
	}
	uid := p.changed[0]
	p.changed = p.changed[1:]
	return uid
}
