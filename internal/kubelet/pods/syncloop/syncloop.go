// Package syncloop is the kubelet's main loop. It combines everything that can change a pod:
// deliveries from the sources, runtime events and timers.
//
// The loop owns the desired pods. It admits them and passes the consequences to the pod workers,
// the status manager and the mirror pod manager. It guarantees:
//
//   - A delivery is applied atomically, in the order in which its source sent it.
//   - A silent source causes no removal: orphaned pods, mirror pods and
//     directories are removed only after every source has been seen. A pod that
//     its own source removed is terminated regardless of the other sources.
//   - Running pods are adopted and restored pods are started without a second
//     admission.
//   - An API pod with an unsupported feature stays Pending, so that its controller
//     does not replace it in a loop.
//   - A pod retains the resources it was admitted with until a resize is admitted.
//   - A static pod starts only after older pods of the same name have terminated,
//     including those created by a previous kubelet process.
//   - A critical pod that preempts others starts once they have terminated.
//   - A static pod starts after its dependencies are ready and stops before them.
//   - The loop never blocks on the API server, a disk or the runtime.
//
// Run's goroutine alone accesses the desired pods and the admission state. It starts one more
// goroutine, which sweeps leftover directories. Both stop when the context is done. All methods are
// safe for concurrent use.
package syncloop

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// workers are the pod workers. No method blocks.
type workers interface {
	Update(req lifecycle.Request)
	Trigger(uid types.UID)
	SyncKnown(wanted func(uid types.UID) bool)
	Snapshot() []lifecycle.Info
}

// statuses feeds the status manager. No method blocks.
type statuses interface {
	Observe(pod *v1.Pod)
	ObserveMirror(static, mirror *v1.Pod)
	ObserveList(pods []*v1.Pod)
	Reject(pod *v1.Pod, reason, message string)
	Block(pod *v1.Pod, reason, message string)
	Admit(uid types.UID)
}

// statusStore accesses the statuses that the status manager has stored.
type statusStore interface {
	Get(uid types.UID) (v1.PodStatus, bool)
	Forget(retain func(uid types.UID) bool)
	// SetKillReason records why the node kills a pod that is still desired.
	SetKillReason(uid types.UID, reason, message string, disrupted bool)
}

// runtime is the result of the last relist, the periodic listing of the container runtime's pods. No
// method blocks.
type runtime interface {
	Pods() []observed.Pod
	Healthy() error // nil after the first relist, for as long as relists succeed
}

// resizes is notified of pending resizes. It does not block.
type resizes interface {
	// SetPending records that the pod waits for the resources in wanted. A nil pending means that
	// the pod has them, or gets them in its next sync.
	SetPending(wanted *v1.Pod, pending *allocation.Pending)
	// RemoveEvaluation removes the scheduler's statement that the pod's deferred resize fits.
	RemoveEvaluation(uid types.UID)
}

// mirrors is the mirror pod manager. It does not block.
type mirrors interface {
	Set(static, terminating, mirrors []*v1.Pod, prune bool)
}

// Config configures a Loop. Log, Desired, Workers, Statuses, Store, Runtime, Events and PodFinished
// are required.
type Config struct {
	Log         *slog.Logger
	Desired     *desired.Pods // the loop takes ownership
	Workers     workers
	Statuses    statuses
	Store       statusStore
	Runtime     runtime
	Mirrors     mirrors               // nil: no API server
	Resizes     resizes               // optional
	Recorder    record.EventRecorder  // nil: no events
	Node        *v1.ObjectReference   // the object of events about failed sweeps; nil: no such events
	Events      <-chan observed.Event // pod lifecycle events
	PodFinished <-chan struct{}       // fires when a worker has finished
	Decided     <-chan struct{}       // fires when an undecided admission should be retried; nil if Admit never waits
	// NodeRefreshed is like Decided, for admissions that wait for the Node to be read again.
	NodeRefreshed <-chan struct{}

	// Admit decides whether the node admits pod next to others, the pods that use resources. Nil
	// admits every pod.
	Admit func(pod *v1.Pod, others []*v1.Pod) Verdict
	// AdmitResize is like Admit for the new resources of an admitted pod. Any Reason defers the resize, which
	// preempts no pod. Nil admits every resize.
	AdmitResize func(pod *v1.Pod, others []*v1.Pod) Verdict
	// CheckResize returns an error for a resize that the node can never apply. Optional.
	CheckResize func(desired, allocated *v1.Pod) error
	// Sweep removes what unknown pods left on disk. It may block and is never called concurrently.
	// Optional.
	Sweep func(ctx context.Context, known func(uid types.UID) bool) error
	// Known reports whether a pod has a worker or may get one. Sweep also treats pods in the
	// runtime as known. Required with Sweep.
	Known func(uid types.UID) bool

	// Published is called after each change to the results of Pods and Admitted. It must not block.
	// Optional.
	Published func()
	// Preempted is called for each preempted pod with the insufficient resource. Optional.
	Preempted func(resourceName string)

	Housekeeping time.Duration // interval between housekeeping runs; default 2 s, as upstream
	ListPoll     time.Duration // poll interval while waiting for the first relist; default 20 ms
	StallAfter   time.Duration // Healthy fails after this long without an iteration; default 5 min, as upstream
}

func (c Config) withDefaults() Config {
	if c.Recorder == nil {
		c.Recorder = &record.FakeRecorder{} // discards events when it has no channel
	}
	if c.Admit == nil {
		c.Admit = func(*v1.Pod, []*v1.Pod) Verdict { return Verdict{} }
	}
	if c.AdmitResize == nil {
		c.AdmitResize = func(*v1.Pod, []*v1.Pod) Verdict { return Verdict{} }
	}
	if c.CheckResize == nil {
		c.CheckResize = func(_, _ *v1.Pod) error { return nil }
	}
	if c.Preempted == nil {
		c.Preempted = func(string) {}
	}

	if c.Published == nil {
		c.Published = func() {}
	}
	if c.Mirrors == nil {
		c.Mirrors = noMirrors{}
	}
	if c.Resizes == nil {
		c.Resizes = noResizes{}
	}

	c.Housekeeping = cmp.Or(c.Housekeeping, 2*time.Second)
	c.ListPoll = cmp.Or(c.ListPoll, 20*time.Millisecond)
	c.StallAfter = cmp.Or(c.StallAfter, 5*time.Minute)
	return c
}

type noMirrors struct{}

func (noMirrors) Set(_, _, _ []*v1.Pod, _ bool) {}

type noResizes struct{}

func (noResizes) SetPending(*v1.Pod, *allocation.Pending) {}

func (noResizes) RemoveEvaluation(types.UID) {}

// A Loop is the sync loop.
type Loop struct {
	cfg        Config
	deliveries chan desired.Delivery // unbuffered, so Deliver returns once the loop has received the delivery
	sweep      notify.Signal         // wakes the sweeper

	synced     chan struct{} // closed by markSynced
	markSynced func()        // called once the pods of every source have been applied

	// Accessed only by Run's goroutine.
	pods                 map[types.UID]*v1.Pod // desired pods with their allocated resources; no mirror pods
	static               map[string]*v1.Pod    // the static pods in pods, by namespace/name
	touched              []*v1.Pod             // the pods that were added, changed or removed since the last publish
	mirrors              map[string]*v1.Pod    // by namespace/name
	staticVersion        int                   // incremented on each change to static or mirrors
	lastMirrorSync       mirrorState           // the state at the last call of setMirrors
	rejected             map[types.UID]rejection
	pendingAdmission     sets.Set[types.UID]           // pods for which Config.Admit returned Wait
	resizes              map[types.UID]*resize         // resizes that are requested and not allocated yet
	awaitingDependencies map[types.UID]*dependencyWait // admitted, waiting for other pods to be ready
	awaitingPreemption   map[types.UID]*preemption     // admitted, waiting for victims to terminate
	deferredStops        map[types.UID]*v1.Pod         // removed from their source, waiting for dependents to terminate
	seen                 sets.Set[string]              // sources whose full set has been applied
	emitted              map[problemKey]time.Time      // problems for which an event was emitted, and when

	mu struct {
		sync.Mutex
		pods []*v1.Pod // ordered by namespace and name
		seen bool      // the API source has delivered its full set

		rejected      map[types.UID]rejection
		problems      []health.Problem // as of the last publish
		lastIteration time.Time        // zero before the first iteration
	}
}

// mirrorState identifies the input of the mirror pod manager, apart from the progress of
// terminating static pods.
type mirrorState struct {
	staticVersion int
	allSeen       bool
}

type rejection struct{ reason, message string }

type problemKey struct {
	source, message string
	uid             types.UID
}

// New returns a Loop. Call Run to start it.
func New(cfg Config) *Loop {
	synced := make(chan struct{})
	return &Loop{
		synced:               synced,
		markSynced:           sync.OnceFunc(func() { close(synced) }),
		cfg:                  cfg.withDefaults(),
		deliveries:           make(chan desired.Delivery),
		sweep:                notify.NewSignal(),
		pods:                 map[types.UID]*v1.Pod{},
		static:               map[string]*v1.Pod{},
		mirrors:              map[string]*v1.Pod{},
		rejected:             map[types.UID]rejection{},
		pendingAdmission:     sets.New[types.UID](),
		resizes:              map[types.UID]*resize{},
		awaitingDependencies: map[types.UID]*dependencyWait{},
		awaitingPreemption:   map[types.UID]*preemption{},
		deferredStops:        map[types.UID]*v1.Pod{},
		seen:                 sets.New[string](),
		emitted:              map[problemKey]time.Time{},
	}
}

// Deliver passes a source's delivery to the loop. It returns once the loop has received it or ctx
// is done. The pods must not be modified afterwards.
func (l *Loop) Deliver(ctx context.Context, d desired.Delivery) {
	select {
	case <-ctx.Done():
	case l.deliveries <- d:
	}
}

// Run runs the loop until ctx is done. It accepts no delivery before the first relist, which shows
// which pods are already running.
func (l *Loop) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if !l.waitForList(ctx) {
		return nil
	}

	l.reserveNames()
	if l.cfg.Sweep != nil {
		wg.Go(func() { l.runSweeper(ctx) })
	}
	housekeeping := notify.NewTicker(l.cfg.Housekeeping)
	defer housekeeping.Stop()
	for {
		l.markIteration()
		var order <-chan time.Time
		if len(l.awaitingDependencies)+len(l.awaitingPreemption)+len(l.deferredStops) > 0 {
			order = time.After(orderPeriod)
		}
		select {
		case <-ctx.Done():
			return nil
		case d := <-l.deliveries:
			l.handleDelivery(d)
		case e := <-l.cfg.Events:
			l.cfg.Workers.Trigger(e.UID)
		case <-l.cfg.Decided:
			l.retryPendingAdmissions()
		case <-l.cfg.NodeRefreshed:
			l.retryPendingAdmissions()
		case <-l.cfg.PodFinished:
			l.housekeep(false)
		case <-housekeeping.C:
			l.housekeep(true)
		case <-order:
			if l.syncOrder() {
				l.publish()
			}
		}
	}
}

// waitForList waits for the first successful relist. It returns false if ctx is done.
func (l *Loop) waitForList(ctx context.Context) bool {
	poll := time.NewTicker(l.cfg.ListPoll)
	defer poll.Stop()
	for l.cfg.Runtime.Healthy() != nil {
		select {
		case <-ctx.Done():
			return false
		case <-poll.C:
		}
	}
	return ctx.Err() == nil
}

// reserveNames reserves the name of each running pod for its source until that source has reported.
func (l *Loop) reserveNames() {
	for _, o := range l.cfg.Runtime.Pods() {
		if slices.ContainsFunc(o.Sandboxes, func(s observed.Sandbox) bool { return s.State == observed.Running }) {
			l.cfg.Desired.Reserve(types.NamespacedName{Namespace: o.Namespace, Name: o.Name}, o.Source)
		}
	}
}

func (l *Loop) markIteration() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.lastIteration = time.Now()
}

// Synced is closed once the pods of every source have been passed to their workers.
func (l *Loop) Synced() <-chan struct{} { return l.synced }

// Healthy returns an error if the loop has not started or has stalled.
func (l *Loop) Healthy() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch since := time.Since(l.mu.lastIteration); {
	case l.mu.lastIteration.IsZero():
		return fmt.Errorf("sync loop is waiting for the container runtime")
	case since > l.cfg.StallAfter:
		return fmt.Errorf("sync loop has been stalled for %v", since.Round(time.Second))
	}
	return nil
}

// Problems returns the pods that are ignored, have a name conflict, or wait for a resize or a
// dependency, as of the last publish.
func (l *Loop) Problems() []health.Problem {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.problems)
}

// Specs is like Pods, but does not fill in statuses and copies nothing. Callers must not modify the
// result.
func (l *Loop) Specs() []*v1.Pod {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.pods
}

// Pods returns the desired pods with their latest status, ordered by namespace and name. Mirror
// pods are excluded.
func (l *Loop) Pods() []*v1.Pod {
	pods := l.Specs()
	all := make([]*v1.Pod, 0, len(pods))
	for _, p := range pods {
		all = append(all, l.withStatus(p))
	}
	return all
}

// PodByName returns the desired pod with that name and its latest status.
func (l *Loop) PodByName(namespace, name string) (*v1.Pod, bool) {
	l.mu.Lock()
	pods := l.mu.pods
	l.mu.Unlock()
	for _, p := range pods {
		if p.Namespace == namespace && p.Name == name {
			return l.withStatus(p), true
		}
	}
	return nil, false
}

func (l *Loop) withStatus(pod *v1.Pod) *v1.Pod {
	p := *pod
	if status, ok := l.cfg.Store.Get(pod.UID); ok {
		p.Status = status
	}
	return &p
}
