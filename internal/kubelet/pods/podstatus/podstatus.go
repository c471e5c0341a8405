// Package podstatus is the status manager: it computes each pod's API status from the observed
// state and sends it to the API server.
//
// Its inputs are observations (Report, Refresh), the API's version of each pod (Observe,
// ObserveMirror, ObserveList) and the workers' lifecycle state.
//
// It patches the status subresource with a UID precondition, and deletes a pod that is marked for
// deletion once the node has cleaned it up. A static pod's status is written to its mirror pod. The
// package guarantees:
//
//   - A pod is reported as Succeeded or Failed only when none of its containers
//     is running, and never leaves those phases.
//   - Changes to one pod are coalesced, sent in order, and retried with backoff. They are sent
//     immediately, except as Config.StartDelay says.
//   - Callers never block on the API server.
//
// Run's goroutine takes entries from the queue and starts one goroutine per request, at most
// Config.Parallel. When the context is done, it flushes unsent statuses for a bounded time. All
// methods are safe for concurrent use.
package podstatus

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config configures a Manager. Log is required.
type Config struct {
	Log  *slog.Logger
	Pods func(namespace string) kubeapi.Pods // nil: no API server, statuses are only stored

	// Terminating reports whether a pod's termination was requested, and CouldHaveRunning whether
	// it may have running containers. Nil means false.
	Terminating      func(uid types.UID) bool
	CouldHaveRunning func(uid types.UID) bool

	Probes  prober          // nil: no probes
	HostIPs func() []string // the node's addresses, primary first; optional
	// Devices returns the health of a regular container's devices. It must not block. Optional.
	Devices func(pod *v1.Pod, container string) []v1.ResourceStatus

	// StartDelay is how long a status waits for a newer one, if it says only that the pod's containers
	// are being created. A pod that starts within that time costs one patch instead of three. A second
	// status of that kind, which adds the pod's addresses, waits five times as long. Optional.
	StartDelay time.Duration

	Parallel     int           // maximum concurrent patches; default 8
	RetryMin     time.Duration // initial backoff after a failed patch; default 100 ms, doubled each time
	RetryMax     time.Duration // maximum backoff; default 10 s
	Timeout      time.Duration // for sending one status; default 30 s
	FlushTimeout time.Duration // bounds the final flush; default 2 s
}

func (c Config) withDefaults() Config {
	if c.Terminating == nil {
		c.Terminating = func(types.UID) bool { return false }
	}
	if c.CouldHaveRunning == nil {
		c.CouldHaveRunning = func(types.UID) bool { return false }
	}
	if c.Devices == nil {
		c.Devices = func(*v1.Pod, string) []v1.ResourceStatus { return nil }
	}
	if c.HostIPs == nil {
		c.HostIPs = func() []string { return nil }
	}
	if c.Parallel <= 0 {
		c.Parallel = 8
	}
	c.RetryMin = cmp.Or(c.RetryMin, 100*time.Millisecond)
	c.RetryMax = cmp.Or(c.RetryMax, 10*time.Second)
	c.Timeout = cmp.Or(c.Timeout, 30*time.Second)
	c.FlushTimeout = cmp.Or(c.FlushTimeout, 2*time.Second)
	return c
}

// A Manager stores the status of every pod and syncs it to the API server.
type Manager struct {
	cfg  Config
	wake notify.Signal // the queue or inFlight has changed

	mu       sync.Mutex // guards the fields below
	entries  map[types.UID]*entry
	queue    []*entry // dirty entries that are not in flight, oldest first
	inFlight int      // entries that are being sent
	flushing bool     // Run is about to return
}

// An entry is the state of one pod.
type entry struct {
	uid    types.UID
	pod    *v1.Pod      // as last reported; nil before the first report
	status v1.PodStatus // as last computed; meaningless while pod is nil
	api    *v1.Pod      // the API's version, or a static pod's mirror; nil if absent
	// patched is the resource version of the last patch's response, until the watch has caught up with it.
	patched string
	// lists counts the calls of ObserveList that have included the pod.
	lists int
	// lastInput is the input from which status was computed. It is retained while a static pod has no
	// mirror, so that ObserveMirror can compute the status again.
	lastInput *Input

	// observedAt is the time of the observation from which status was computed.
	observedAt time.Time
	// waits says, by container name, why a container was not running at the last report.
	waits map[string]reason.Wait
	// ended is set if, at the last report, nothing was running or would run again.
	ended bool
	// interim is the last observation passed to Refresh. It is nil once a report is at least as new.
	interim *observed.Status

	pending      *allocation.Pending  // a pending resize; nil if none
	resizeTarget *v1.Pod              // the pod with the resources that the pending resize requests
	progress     *allocation.Progress // a resize in progress; nil if none
	killReason   *KillReason          // nil unless the node kills the pod

	// wrongEvaluation means that the next patch removes the scheduler's evaluation, although the resize is still deferred.
	wrongEvaluation bool

	rejected  bool // not admitted, so observations are ignored
	finished  bool // the node has cleaned the pod up
	reusedUID bool // the UID had finished and runs again, so the API's status does not apply
	deleted   bool // the Manager has deleted the pod from the API
	withheld  bool // a terminal phase was withheld because containers may be running

	// noopPatch is the last patch, if it changed nothing because the API server drops its fields. The
	// same patch is not sent again.
	noopPatch []byte

	dirty    bool // status may differ from the API's
	sending  bool // a request is in flight
	failures int
	retryAt  time.Time // end of the backoff
	// startingSince is when the StartDelay of the unsent status began. It is zero if none has begun.
	startingSince time.Time
}

// New returns a Manager. It sends nothing until Run is called.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg.withDefaults(), wake: notify.NewSignal(), entries: map[types.UID]*entry{}}
}

// Report computes a pod's status from an observation, stores it and queues it for sending. waits is
// keyed by container name.
func (m *Manager) Report(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait) v1.PodStatus {
	return m.report(m.input(pod, status, waits))
}

// ReportInterim is like Report, for an observation that the worker made while it was changing the pod.
func (m *Manager) ReportInterim(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait) {
	in := m.input(pod, status, waits)
	in.Interim = true
	m.report(in)
}

func (m *Manager) report(in Input) v1.PodStatus {
	pod := in.Pod
	status := in.Observed
	in.Ended = m.cfg.Terminating(pod.UID) && !status.Running()
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entryLocked(pod.UID)
	if e.pod == nil && !staticpod.IsStatic(pod) && isRejection(e.previous(pod)) {
		// A previous kubelet process rejected the pod. Statuses for its containers, which never
		// existed, would hide the reason.
		e.rejected = true
		m.setLocked(e, pod, *e.previous(pod).DeepCopy())
	}

	if e.rejected {
		return *e.status.DeepCopy()
	}
	if e.finished {
		// A report for a finished pod comes from a new instance with the same UID.
		e.finished = false
		e.reusedUID = true
		e.pod = nil
		e.killReason = nil
	}
	if predates(status, e.interim) && !in.Ended {
		// The worker has completed a long step, and reports the observation that it began with.
		in.Observed = withoutStarting(pod, e.interim, &e.status)
		in.Interim = true
	} else {
		e.interim = nil
	}
	e.waits = in.Waits
	e.ended = in.Ended
	m.updateLocked(e, in)
	return *e.status.DeepCopy()
}

// input returns the part of an Input that does not come from the pod's entry.
func (m *Manager) input(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait) Input {
	in := Input{Pod: pod, Observed: status, Waits: waits, Probes: m.cfg.Probes, HostIPs: m.cfg.HostIPs(), Now: time.Now()}
	if status != nil {
		in.Runtime = status.Runtime
	}
	return in
}

// updateLocked completes in from e, and computes e's status.
func (m *Manager) updateLocked(e *entry, in Input) {
	pod := in.Pod
	if in.Observed != nil {
		e.observedAt = in.Observed.Time
	}
	in.Previous = *e.previous(pod)
	in.Others = pod.Status.Conditions
	if e.api != nil {
		in.Others = e.api.Status.Conditions
	}
	if e.pending != nil && !allocation.Differs(pod, e.resizeTarget) {
		e.pending = nil
		e.resizeTarget = nil
	}
	in.Pending = e.pending
	in.Progress = e.progress
	in.KillReason = e.killReason
	m.computeLocked(e, in)
}

func (m *Manager) computeLocked(e *entry, in Input) {
	status := Compute(in)
	for i := range status.ContainerStatuses {
		c := &status.ContainerStatuses[i]
		c.AllocatedResourcesStatus = m.cfg.Devices(in.Pod, c.Name)
	}
	m.setLocked(e, in.Pod, status)
	if e.api == nil {
		e.lastInput = &in
	}
}

// SetPending records that a pod waits for the resources in wanted, and why. A nil pending means that
// the pod no longer waits. The change appears in the next Report. The resize stays pending for as long
// as the reported pod lacks those resources, because nothing else would show that they are missing.
func (m *Manager) SetPending(wanted *v1.Pod, pending *allocation.Pending) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entryLocked(wanted.UID)
	if pending != nil {
		e.pending = pending
	}
	if e.pending != nil {
		e.resizeTarget = wanted
	}
}

// RemoveEvaluation removes the scheduler's evaluation of a deferred resize; see [allocation.IsEvaluation].
func (m *Manager) RemoveEvaluation(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.entries[uid]; e != nil {
		e.wrongEvaluation = true
		m.markDirtyLocked(e)
	}
}

// SetProgress records the pod's resize in progress, or nil for none. The change appears in the next
// Report.
func (m *Manager) SetProgress(uid types.UID, progress *allocation.Progress) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.entryLocked(uid).progress = progress
}

// Reject marks a pod that was not admitted as Failed, with upstream's message, until Admit is
// called.
func (m *Manager) Reject(pod *v1.Pod, why, message string) {
	m.setNotAdmitted(pod, v1.PodFailed, why, rejectedText+message)
}

// Block is like Reject, but leaves the pod Pending, so that its controller does not replace it.
func (m *Manager) Block(pod *v1.Pod, why, message string) {
	m.setNotAdmitted(pod, v1.PodPending, why, message)
}

func (m *Manager) setNotAdmitted(pod *v1.Pod, phase v1.PodPhase, why, message string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entryLocked(pod.UID)
	e.rejected = true
	s := *e.previous(pod).DeepCopy()
	s.StartTime = startTime(&Input{Previous: s, Now: time.Now()})
	s.Phase = phase
	s.Reason = why
	s.Message = message
	s.QOSClass = qosClass(pod)
	s.ObservedGeneration = pod.Generation
	if terminal(&s) {
		setUnready(&s, metav1.Now())
	}
	normalize(&s)
	m.setLocked(e, pod, s)
}

// Admit reverts a Reject.
func (m *Manager) Admit(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.entries[uid]; e != nil && e.rejected {
		e.rejected = false
		e.status.Phase = v1.PodPending
		e.status.Reason = ""
		e.status.Message = ""
		m.markDirtyLocked(e)
	}
}

// SetTerminated records that the node has cleaned up a pod. Its status becomes final, and if it is
// marked for deletion it is deleted from the API.
func (m *Manager) SetTerminated(pod *v1.Pod) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entryLocked(pod.UID)
	e.finished = true
	status := final(pod, e.previous(pod), metav1.Now().Rfc3339Copy())
	m.setLocked(e, pod, status)
	m.markDirtyLocked(e) // even if unchanged: the phase may have been withheld, or the pod awaits deletion
}

// Get returns a pod's last computed status, or false.
func (m *Manager) Get(uid types.UID) (v1.PodStatus, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entries[uid]
	if e == nil || e.pod == nil {
		return v1.PodStatus{}, false
	}
	return *e.status.DeepCopy(), true
}

// Deadline returns when a pod's activeDeadlineSeconds expire, or false.
func (m *Manager) Deadline(pod *v1.Pod) (time.Time, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entries[pod.UID]
	if e == nil || e.pod == nil {
		return time.Time{}, false
	}
	return deadline(pod, e.status.StartTime)
}

// Forget drops every pod for which retain returns false. It is meant for pods that have neither a
// source nor a worker.
func (m *Manager) Forget(retain func(uid types.UID) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for uid, e := range m.entries {
		if !e.sending && !retain(uid) {
			e.dirty = false // Manager.next then drops the entry from the queue
			delete(m.entries, uid)
		}
	}
}

func (m *Manager) entryLocked(uid types.UID) *entry {
	e := m.entries[uid]
	if e == nil {
		e = &entry{uid: uid}
		m.entries[uid] = e
	}
	return e
}

// previous returns the base for the next status: the last computed status, or else what a previous kubelet
// process reported to the API. A mirror pod with a terminal phase is ignored, because any client may have
// written that phase, and only the runtime knows whether a static pod has completed. The result must not be
// modified.
func (e *entry) previous(pod *v1.Pod) *v1.PodStatus {
	switch {
	case e.pod != nil:
		return &e.status
	case e.api == nil || e.reusedUID:
		return &pod.Status
	case !staticpod.IsStatic(pod):
		return &e.api.Status
	case terminal(&e.api.Status):
		return &pod.Status
	default:
		return new(fromMirror(e.api))
	}
}

// fromMirror returns the part of a mirror pod's status that its static pod continues with. As
// upstream, only the runtime is trusted to know that an init container has completed.
func fromMirror(mirror *v1.Pod) v1.PodStatus {
	s := mirror.Status
	s.InitContainerStatuses = slices.DeleteFunc(slices.Clone(s.InitContainerStatuses), func(c v1.ContainerStatus) bool {
		return c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
	})
	return s
}

// setLocked stores a pod's status. It queues the status for sending if it has changed, or if a terminal
// phase was withheld from the last patch.
func (m *Manager) setLocked(e *entry, pod *v1.Pod, status v1.PodStatus) {
	same := e.pod != nil && equality.Semantic.DeepEqual(e.status, status)
	e.pod = pod
	e.status = status
	e.lastInput = nil
	if !same || e.withheld {
		m.markDirtyLocked(e)
	}
}

// markDirtyLocked queues an entry for sending, unless the API has no pod to patch.
func (m *Manager) markDirtyLocked(e *entry) {
	if m.cfg.Pods == nil || e.api == nil || e.deleted {
		return
	}
	if !e.dirty {
		e.dirty = true
		if !e.sending {
			m.queue = append(m.queue, e)
		}
	}
	m.wake.Notify()
}

// Run sends statuses until ctx is done, then flushes the unsent ones for at most FlushTimeout.
func (m *Manager) Run(ctx context.Context) error {
	m.send(ctx, func() bool { return false })
	flush, cancel := context.WithTimeout(context.WithoutCancel(ctx), m.cfg.FlushTimeout)
	defer cancel()
	m.endDelays()
	m.send(flush, m.idle)
	return nil
}
