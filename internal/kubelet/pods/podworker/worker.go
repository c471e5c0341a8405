package podworker

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A worker is the state machine of one pod UID:
//
//	         Create, Update
//	               │
//	               ▼
//	            Waiting ──────────────────────────┐ Kill, Remove
//	               │ no earlier static pod        │ deletion timestamp
//	               │ of this name                 │ phase Succeeded, Failed
//	               ▼                              │
//	┌────────── Syncing ──────────────────────────┤
//	│ SyncPod   ▲  │ SyncPod reports terminal     │
//	└───────────┘  ▼                              │
//	┌──────── Terminating ◄───────────────────────┘ ◄── orphan
//	│ failure   ▲  │ SyncTerminating or
//	└───────────┘  ▼ SyncOrphan succeeds
//	┌──────── Terminated
//	│ failure   ▲  │ SyncTerminated succeeds
//	└───────────┘  ▼
//	           Finished ── Remove ──► forgotten ── Create ──► Waiting (new worker)
//
// A Finished worker is retained so that its UID never restarts while the source still has it. A UID
// that is added again while its old instance terminates starts once that instance has finished.
//
// All fields except the channels are guarded by Workers.mu.
type worker struct {
	uid      types.UID
	fullName string
	state    lifecycle.State
	pod      *v1.Pod           // nil for an orphan
	mirror   *v1.Pod           // nil if unknown
	orphan   *lifecycle.Orphan // leftovers to remove; nil if none
	removed  bool              // the source has removed the pod

	// restart is the request that starts the next instance of this UID once this worker has finished.
	// It is nil unless the source has removed the pod and added it again.
	restart *lifecycle.Request

	grace      int64     // seconds; 0 unless terminating
	graceSince time.Time // start of the grace period; zero if not started

	createdAt    time.Time          // when the worker was created
	begun        bool               // the first step has started
	cancel       context.CancelFunc // cancels the step in progress; nil if none
	lastStepEnd  time.Time          // the next step needs a status that is newer than this
	failures     int                // consecutive failed steps
	failure      string             // error of the last step
	failingSince time.Time          // time of the first consecutive failure; zero if none

	wake     notify.Signal // a request has arrived
	triggers notify.Signal // Trigger was called
	done     chan struct{} // closed when the worker has finished
}

// A job contains the inputs of one step.
type job struct {
	ctx    context.Context //nolint:containedctx // the step's own, made and cancelled by the worker
	cancel context.CancelFunc
	state  lifecycle.State
	pod    *v1.Pod
	mirror *v1.Pod
	orphan *lifecycle.Orphan
	grace  int64     // remaining seconds
	after  time.Time // the status must be newer than this
	began  time.Time
	first  bool // the worker's first step
}

// minTriggerDelay is the minimum time from a failed step to a step caused by Trigger. A failing
// step generates runtime events itself and would otherwise retry in a tight loop.
const minTriggerDelay = time.Second

// minGrace is the shortest grace period in seconds, as in upstream's pod workers.
const minGrace = 1

// A delay is how long a worker waits before its next step.
type delay struct {
	duration time.Duration
	failed   bool // the last step failed, so minTriggerDelay applies
}

// accept applies a request to the worker and reports whether the step in progress must be
// interrupted.
func (k *worker) accept(req *lifecycle.Request) (interrupt bool) {
	if req.Pod != nil && k.orphan == nil {
		k.pod = req.Pod
	}
	if req.Mirror != nil {
		k.mirror = req.Mirror
	}
	if req.Kind == lifecycle.Remove {
		k.removed = true
	}
	if k.state >= lifecycle.Terminated {
		return false
	}
	if k.state < lifecycle.Terminating && startsTermination(req) {
		k.state = lifecycle.Terminating
		interrupt = true
	}
	if k.state == lifecycle.Terminating && k.shrinkGrace(req.Grace) {
		interrupt = true
	}
	return interrupt
}

// startsTermination reports whether a request terminates a pod.
func startsTermination(req *lifecycle.Request) bool {
	switch req.Kind {
	case lifecycle.Kill, lifecycle.Remove:
		return true
	default:
		return req.Pod.DeletionTimestamp != nil || lifecycle.Terminal(req.Pod)
	}
}

// shrinkGrace sets the grace period to the shorter of the deletion grace period and the requested period.
// Without either, the first call uses the pod's spec. shrinkGrace never extends the period. It reports
// whether it shortened a period that was already set.
func (k *worker) shrinkGrace(requested *int64) bool {
	if k.pod == nil {
		k.grace = minGrace
		return false
	}
	var want *int64
	for _, s := range []*int64{k.pod.DeletionGracePeriodSeconds, requested} {
		if s != nil && (want == nil || *s < *want) {
			want = s
		}
	}

	if want == nil && k.grace == 0 {
		want = k.pod.Spec.TerminationGracePeriodSeconds
		if want == nil {
			want = new(int64(v1.DefaultTerminationGracePeriodSeconds))
		}
	}
	if want == nil {
		return false
	}

	previous := k.grace
	if seconds := max(*want, minGrace); previous == 0 || seconds < previous {
		k.grace = seconds
		k.graceSince = time.Time{}
		return previous != 0
	}
	return false
}

// begin returns the next step, or nil while an earlier pod of the same name has not finished.
func (w *Workers) begin(ctx context.Context, k *worker) *job {
	w.mu.Lock()
	defer w.mu.Unlock()
	if k.state == lifecycle.Waiting {
		queue := w.mu.queues[k.fullName]
		hasPredecessor := len(queue) > 0 && queue[0] != k
		if staticpod.IsStatic(k.pod) && hasPredecessor {
			return nil
		}
		k.state = lifecycle.Syncing
	}

	j := &job{
		state:  k.state,
		pod:    k.pod,
		mirror: k.mirror,
		orphan: k.orphan,
		grace:  k.grace,
		after:  k.lastStepEnd,
		began:  time.Now(),
		first:  !k.begun,
	}
	if j.first {
		k.begun = true
		w.metrics.observeStart(j, k.createdAt)
	}

	if k.state == lifecycle.Terminating {
		now := time.Now()
		if k.graceSince.IsZero() {
			k.graceSince = now
		}
		// A retried step does not restart the grace period.
		elapsed := int64(now.Sub(k.graceSince) / time.Second)
		j.grace = max(k.grace-elapsed, minGrace)
	}
	j.ctx, j.cancel = context.WithCancel(ctx)
	k.cancel = j.cancel
	return j
}

// advance updates the worker's state after a step. It returns the delay before the next step, or
// false if there is none.
func (w *Workers) advance(k *worker, j *job, terminal bool, err error) (next delay, more bool) {
	interrupted := j.ctx.Err() != nil
	j.cancel()
	now := time.Now()

	w.mu.Lock()
	defer w.mu.Unlock()
	k.cancel = nil
	k.lastStepEnd = now
	if err != nil {
		if interrupted {
			return delay{}, true // a newer request is handled at once
		}
		k.failures++
		w.logFailure(k, j, err)
		return delay{duration: w.untilDeadline(k, j, w.backoff(k)), failed: true}, true
	}

	w.logRecovery(k)
	stillSyncing := j.state == lifecycle.Syncing && k.state == lifecycle.Syncing // no termination was requested meanwhile
	switch {
	case stillSyncing && !terminal:
		return delay{duration: w.untilDeadline(k, j, w.resync(k, now))}, true
	case stillSyncing:
		k.state = lifecycle.Terminating
		k.shrinkGrace(nil)
	case j.state == lifecycle.Terminating:
		k.state = lifecycle.Terminated
		if j.orphan != nil {
			w.finishLocked(k, now)
			return delay{}, false
		}
	case j.state == lifecycle.Terminated && j.orphan == nil && k.removed:
		// The pod was removed, so its logs are not needed. One more step removes them as an orphan's.
		k.orphan = remains(k.pod)
	case j.state == lifecycle.Terminated:
		w.finishLocked(k, now)
		return delay{}, false
	}
	return delay{}, true
}

// remains returns the orphan that stands for a terminated pod's leftovers in the runtime.
func remains(pod *v1.Pod) *lifecycle.Orphan {
	return &lifecycle.Orphan{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name}
}

// finishLocked finishes a worker and unblocks the next worker with the same name or UID.
func (w *Workers) finishLocked(k *worker, now time.Time) {
	k.state = lifecycle.Finished
	close(k.done)
	w.leaveQueueLocked(k)
	if k.removed {
		delete(w.mu.workers, k.uid)
		if k.restart != nil {
			// Older statuses in the cache belong to the old instance.
			successor := w.addLocked(k.restart)
			successor.lastStepEnd = now
		}
	}
	w.ended.Notify()
}

func (w *Workers) leaveQueueLocked(k *worker) {
	queue := slices.DeleteFunc(w.mu.queues[k.fullName], func(other *worker) bool { return other == k })
	if len(queue) == 0 {
		delete(w.mu.queues, k.fullName)
		return
	}
	w.mu.queues[k.fullName] = queue
	queue[0].wake.Notify()
}

// newerStatus waits for a status that reflects the last step.
func (w *Workers) newerStatus(j *job) (*observed.Status, error) {
	ctx, cancel := context.WithTimeout(j.ctx, w.cfg.StatusTimeout)
	defer cancel()
	status, err := w.cfg.Cache.GetNewerThan(ctx, j.pod.UID, j.after)
	if err != nil {
		if j.ctx.Err() == nil {
			w.cfg.Recorder.Eventf(j.pod, v1.EventTypeWarning, reason.FailedSync, "error determining status: %v", err)
		}
		return nil, fmt.Errorf("determine status: %w", err)
	}
	return status, nil
}

// backoff returns the delay after a failed step. It subtracts up to half as jitter, so that pods
// that failed together do not retry together.
func (w *Workers) backoff(k *worker) time.Duration {
	d := retry.Backoff(k.failures, w.cfg.RetryMin, w.cfg.RetryMax)
	return d - spread(d/2, k.uid, k.failures)
}

// resync returns the delay before the next sync of a healthy pod.
func (w *Workers) resync(k *worker, now time.Time) time.Duration {
	due := now.Add(w.cfg.Resync + spread(w.cfg.Resync/2, k.uid, 0))
	aligned := due.Truncate(w.cfg.Resync / notify.Slots) // so that several pods wake up together
	d := max(aligned.Sub(now), w.cfg.Resync)
	if at, ok := w.cfg.RetryAt(k.pod); ok {
		d = min(d, max(at.Sub(now), w.cfg.RetryMin))
	}
	return d
}

// pendingDeadline returns when the activeDeadlineSeconds of pod expire. pod may be a newer version than
// the step j syncs. The result is false if j began after the deadline of its own version, because such a
// step detects the exceeded deadline by itself.
func (w *Workers) pendingDeadline(pod *v1.Pod, j *job) (time.Time, bool) {
	if j.state != lifecycle.Syncing {
		return time.Time{}, false
	}
	if known, ok := w.cfg.Deadline(j.pod); ok && !j.began.Before(known) {
		return time.Time{}, false
	}
	return w.cfg.Deadline(pod)
}

// missesDeadline reports whether the pod's deadline has passed during the step j.
func (w *Workers) missesDeadline(k *worker, j *job) bool {
	w.mu.Lock()
	pod := k.pod // an update may have shortened the deadline
	w.mu.Unlock()
	deadline, ok := w.pendingDeadline(pod, j)
	return ok && !time.Now().Before(deadline)
}

// untilDeadline shortens the delay after the step j, so that the next step begins at the pod's
// deadline at the latest.
func (w *Workers) untilDeadline(k *worker, j *job, d time.Duration) time.Duration {
	if deadline, ok := w.pendingDeadline(k.pod, j); ok {
		return min(d, time.Until(deadline))
	}
	return d
}

// spread returns a fraction of d that depends only on uid and salt, so that it is stable across
// restarts and in tests.
func spread(d time.Duration, uid types.UID, salt int) time.Duration {
	h := fnv.New32a()
	fmt.Fprint(h, uid, salt)
	return d * time.Duration(h.Sum32()%100) / 100
}

// sleep waits until the next step is due, a request arrives or Trigger is called. It returns false
// when ctx is done.
func (k *worker) sleep(ctx context.Context, p delay) bool {
	due := time.NewTimer(p.duration)
	defer due.Stop()
	triggers := k.triggers
	var triggerDelayOver <-chan time.Time
	if p.failed {
		// Ignore triggers until minTriggerDelay has passed.
		triggerDelay := time.NewTimer(minTriggerDelay)
		defer triggerDelay.Stop()
		triggers = nil
		triggerDelayOver = triggerDelay.C
	}

	for {
		select {
		case <-ctx.Done():
			return false
		case <-k.wake:
			return true
		case <-triggers:
			return true
		case <-due.C:
			return true
		case <-triggerDelayOver:
			triggers = k.triggers
			triggerDelayOver = nil
		}
	}
}

// logFailure logs a failure unless it repeats the previous one.
func (w *Workers) logFailure(k *worker, j *job, err error) {
	if errors.Is(err, context.Canceled) || err.Error() == k.failure {
		return
	}
	if k.failingSince.IsZero() {
		k.failingSince = time.Now()
	}
	k.failure = err.Error()
	w.cfg.Log.Warn("pod sync failed; retrying", "pod", k.fullName, "podUID", k.uid, "state", j.state.String(), "err", err)
}

func (w *Workers) logRecovery(k *worker) {
	if k.failure != "" {
		w.cfg.Log.Info("pod sync recovered", "pod", k.fullName, "podUID", k.uid, "failures", k.failures)
	}
	k.failures = 0
	k.failure = ""
	k.failingSince = time.Time{}
}
