package rollout

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// PollInterval is how often a trial is observed while its pods start.
	PollInterval = 2 * time.Second
	// SlowPollInterval is how often a trial is observed that has failed, or whose pods are ready.
	SlowPollInterval = 10 * time.Second

	// stuckGrace is how long a pod may be unable to start. It outlasts the kubelet's first three attempts.
	stuckGrace = 45 * time.Second
	// A container fails a trial once it has crashed for crashGrace, and in at least crashRuns runs.
	crashGrace = time.Minute
	crashRuns  = 3
	// rejectionGrace is how long the API may reject an object, as it does until a new webhook serves.
	rejectionGrace = 90 * time.Second
	// settleTime is how long all pods must stay ready. A container without a readiness probe is ready
	// between its crashes.
	settleTime = time.Minute
	// maxSettleTime limits how far a liveness probe extends settleTime.
	maxSettleTime = 2 * time.Minute
	// flickerTime is how long a pod may seem to be starting between two failed attempts.
	flickerTime = 15 * time.Second
	// maxStep limits the time that counts between two observations, in case the host was suspended or the
	// API was unreachable.
	maxStep = 3 * SlowPollInterval
)

// A Verdict is the state of a trial.
type Verdict int

// The verdicts. Failed is not final: the trial succeeds if the workloads recover.
const (
	Pending Verdict = iota
	Succeeded
	Failed
)

// Progress says how far the objects of an edit have come. The zero value means that all are in the API.
type Progress struct {
	// Applying is set while objects or hooks are on their way.
	Applying bool
	// Rejection is why an object was not applied, or nil. It is attempted again unless Final is set.
	Rejection *Failure
	Final     bool
}

// Observe brings a trial up to date, and returns its verdict.
func (c *Cluster) Observe(ctx context.Context, t *Trial, s *Snapshot, p Progress) (Verdict, error) {
	if err := c.observeListeners(ctx, t, s); err != nil {
		return Pending, err
	}
	if err := c.readJobEvents(ctx, t, s); err != nil {
		return Pending, err
	}
	if p == (Progress{}) {
		p.Rejection = c.portFailure(ctx, t)
	}
	before := t.Failure
	verdict := t.observe(s, p)
	if f := t.Failure; f != nil && f != before && f.Pod != "" && f.Log.Container != "" {
		// The log is saved now, because a rollback deletes the pod.
		f.Log.Tail = c.LogTail(ctx, health.Problem{Object: f.Object, Pod: f.Pod, Log: f.Log})
	}
	return verdict, nil
}

// Interval returns the time until the trial should be observed again.
func (t *Trial) Interval() time.Duration {
	if t.Failure != nil || !t.readySince.IsZero() {
		return SlowPollInterval
	}
	return PollInterval
}

// observe advances the clocks and returns the verdict.
func (t *Trial) observe(s *Snapshot, p Progress) Verdict {
	if t.firstObserved.IsZero() {
		t.startObserving(s.now)
	}
	t.noteStarts(s)

	jobs, jobFailure := t.observeJobs(s, p == Progress{})
	t.waits = nil

	var failure, inherited *Failure
	var watched, restarts int32
	ready, crashed := true, false
	settle := settleTime
	for m, w := range t.longRunning(s) {
		watched++
		if w.awaitsOwner() {
			t.excuse(m, s.now)
			if !m.Foreign { // The template of another application is not on trial.
				t.waits = append(t.waits, w.ownerWait(m.Object))
			}
			continue
		}
		if len(jobs) > 0 {
			m.clocks.waited = 0 // Its pods may be waiting for a migration.
		}
		settle = max(settle, min(livenessAllowance(&w.template.Spec), maxSettleTime))
		ready = ready && m.isReady(w)
		if CountReady(w.pods()) == 0 || (m.refusal != nil && CountReady(w.previous) == 0) {
			t.Seamless = false
		}
		if hasGotData := m.noteDataWait(w); hasGotData || s.awaitsDownload(w) {
			t.excuse(m, s.now)
		} else if (p.Applying && p.Rejection == nil) || s.isNodeInTrouble() || t.awaitsSibling(m, w, s) {
			m.clocks.pause(s.now)
		} else if found := m.observe(w, s, t.Timeout); m.WasFailing {
			inherited = cmp.Or(inherited, found)
		} else {
			failure = cmp.Or(failure, found)
		}

		crashed = crashed || !m.clocks.crashedSince.IsZero()
		for _, pod := range w.current {
			restarts += restartsOf(pod)
			crashed = crashed || (hasRestartedAfterCrash(pod, t.crashesSince) && !slices.Contains(m.Pods, pod.UID))
		}
	}
	failure = cmp.Or(t.observeRejection(s, p, ready), jobFailure, failure)
	if failure == nil && t.Failure == nil {
		failure = inherited // a failure that a rollback would end takes precedence
	}
	ready = ready && p == Progress{}
	untried := len(t.waits)
	for _, job := range jobs {
		t.waits = append(t.waits, Wait{Object: job, Message: "it has not finished"})
	}
	t.noteHealth(s.now, ready, crashed)

	switch {
	case !ready, t.awaitsUser(), jobFailure != nil:
		t.readySince = time.Time{}
	case watched == 0 && len(t.waits) == 0:
		return Succeeded
	case t.readySince.IsZero() || restarts != t.restarts || untried != t.untried:
		// The settleTime begins now. It begins again after each restart of a container, and for each new template.
		t.readySince = s.now
		t.restarts = restarts
		t.untried = untried
		if !crashed {
			t.Failure = nil // only a container that crashes can be ready between two failures
		}
	case s.now.Sub(t.readySince) >= settle && len(t.waits) == 0:
		return Succeeded
	case s.now.Sub(t.readySince) >= flickerTime:
		t.Failure = nil
	}

	if failure != nil && (t.Failure == nil || t.Failure.Object != failure.Object) {
		t.Failure = failure
	}
	if t.Failure != nil {
		return Failed
	}
	return Pending
}

// longRunning iterates over the members that must become ready.
func (t *Trial) longRunning(s *Snapshot) iter.Seq2[*Member, *workload] {
	return func(yield func(*Member, *workload) bool) {
		for _, m := range t.Members {
			if t.NoWait || m.changing || m.Object.Kind == kindJob || m.Object.Kind == kindCronJob {
				continue
			}
			// The snapshot may be a moment older than the workload.
			w := cmp.Or(s.workloads[m.Object], &workload{stale: true, deadline: DefaultDeadline})
			if !yield(m, w) {
				return
			}
		}
	}
}

// observeRejection returns the rejection of an object if it fails the trial. While pods are starting, their
// own clocks decide, because the object may need them. A further attempt does not restart the clock.
func (t *Trial) observeRejection(s *Snapshot, p Progress, ready bool) *Failure {
	starting := !ready && t.hasStartingPod(s)
	switch {
	case p == Progress{}, starting, s.isNodeInTrouble():
		t.rejectedSince = time.Time{}
	case p.Rejection != nil && t.rejectedSince.IsZero():
		t.rejectedSince = s.now
	}
	if p.Final || (!t.rejectedSince.IsZero() && s.now.Sub(t.rejectedSince) >= rejectionGrace) {
		return p.Rejection
	}
	return nil
}

// startObserving precedes this process's first observation. A container that has ended without being seen to
// crash was probably stopped with the node, as by a reboot. If it does crash, its next run shows that.
func (t *Trial) startObserving(now time.Time) {
	t.firstObserved = now
	t.wasHealthy = t.Healthy
	if t.Crashed {
		return
	}

	t.crashesSince = now.Truncate(time.Second) // the precision of the API
	for _, m := range t.Members {
		m.clocks.lastPause = now
	}
}

// noteHealth updates Healthy and Crashed. After a restart of the node, pods have some time to become ready again.
func (t *Trial) noteHealth(now time.Time, ready, crashed bool) {
	returning := t.wasHealthy && now.Sub(t.firstObserved) < settleTime
	t.isStable = (ready || returning) && !crashed
	t.Healthy = t.isStable && len(t.waits) == 0 && !t.HasFailedJob()
	t.Crashed = crashed
}

// awaitsSibling reports whether a workload may be crashing only because another workload of the edit is
// still starting. That workload has a deadline of its own.
func (t *Trial) awaitsSibling(m *Member, w *workload, s *Snapshot) bool {
	return !m.isReady(w) && w.hasCrashed(t.crashesSince) && !s.symptomOf(w).cannotStart() && t.hasStartingPod(s)
}

// hasStartingPod reports whether a workload is not ready, although nothing of it has failed.
func (t *Trial) hasStartingPod(s *Snapshot) bool {
	for m, w := range t.longRunning(s) {
		isStarting := m.refusal != nil || slices.ContainsFunc(w.current, isUnready)
		if !m.isReady(w) && isStarting && !w.hasCrashed(t.crashesSince) && s.symptomOf(w).state == starting {
			return true
		}
	}
	return false
}

// hasCrashed reports whether a container of the present template is down after a crash, or has crashed since a time.
func (w *workload) hasCrashed(since time.Time) bool {
	return slices.ContainsFunc(w.current, func(pod *v1.Pod) bool {
		return hasRestartedAfterCrash(pod, since) || symptomInStatus(pod).state == crashed
	})
}

// isReady reports whether a workload has as many ready pods as before the edit, and at least one. If an
// autoscaler adds more replicas than fit, the edit is still good. A DaemonSet whose template no longer
// matches the node desires no pod, but counts as not ready.
func (m *Member) isReady(w *workload) bool {
	if w.stale || m.refusal != nil || (w.excluded && m.Ready > 0) {
		return false
	}
	needed := min(max(m.Ready, 1), w.desired)
	if waiting, others := w.countWaitingForData(); waiting > 0 {
		// Those pods never become ready. That fails the edit only if the workload has no other pod.
		needed = min(needed, max(others, 1))
	}
	if w.manual {
		needed = min(needed, max(countActive(w.current), 1)) // The owner decides how many pods are replaced.
	}
	return CountReady(w.current) >= needed
}

// observe advances the clocks of one workload, and returns its failure or nil. timeout is the trial's Timeout.
func (m *Member) observe(w *workload, s *Snapshot, timeout time.Duration) *Failure {
	c := &m.clocks
	var step time.Duration
	if !c.last.IsZero() {
		step = min(s.now.Sub(c.last), maxStep)
	}
	c.last = s.now

	// Progress restarts the deadline, but not a fixed timeout.
	if ready := CountReady(w.current); ready > c.mostReady && timeout == 0 {
		c.mostReady = ready
		c.waited = 0
	}
	if m.isReady(w) {
		return nil
	}

	found := s.symptomOf(w)
	if m.refusal != nil && found.state == starting {
		found = *m.refusal
	}
	if found.runs > 0 && found.runs <= m.Starts[found.container] {
		return nil // the container is in the backoff of an earlier version, and has yet to run this one
	}
	found.runs -= m.Starts[found.container]
	failure := &Failure{Object: m.Object, Message: found.message, Pod: found.pod, Log: found.log}
	mayCompete := found.state == unplaced || (found.state != blocked && poddata.MayHoldLock(&w.template.Spec))
	if mayCompete && m.Object.Kind == kindDeployment && slices.ContainsFunc(w.previous, kubeworkload.IsActive) {
		found.message += " (" + poddata.OldPodRemedy + ")"
		failure.Message = found.message
	}

	// The wait does not count while an old pod is stopping, because the new version may be unable to start yet.
	stopping := func(pod *v1.Pod) bool { return isStopping(pod, s.now) }
	if !slices.ContainsFunc(w.previous, stopping) {
		c.waited += step
	}
	mayFitSoon := found.state == unplaced && slices.ContainsFunc(s.pods, stopping)

	switch {
	case found.cannotStart() && !mayFitSoon && c.noteStuck(s.now):
	case found.state == crashed && c.noteCrash(s.now, found):
	case timeout > 0 && c.waited >= timeout:
		failure.Message = fmt.Sprintf("not ready after %v: %s", timeout, found.message)
	case timeout == 0 && c.waited >= w.deadline:
		failure.Message = fmt.Sprintf("no progress for %v: %s", w.deadline, found.message)
	default:
		return nil
	}
	return failure
}

// clocks measure how long a workload has been failing.
type clocks struct {
	// last is the time of the last observation, and lastPause that of the last one that did not count.
	last, lastPause time.Time
	// mostReady is the highest number of ready pods of the new version so far. A higher number is progress.
	mostReady int32
	// waited is the time without progress.
	waited time.Duration
	// stuckSince and lastStuck are the first and the last time that a pod was seen unable to start.
	stuckSince, lastStuck time.Time
	// crashedSince is the first time that a container was seen down after a crash, or zero.
	crashedSince time.Time
}

// pause discounts the time since the last observation, and the failures so far.
func (c *clocks) pause(now time.Time) {
	*c = clocks{last: now, lastPause: now, mostReady: c.mostReady, waited: c.waited}
}

// noteStuck records that a pod cannot start, and reports whether that has lasted long enough.
func (c *clocks) noteStuck(now time.Time) bool {
	if c.stuckSince.IsZero() || now.Sub(c.lastStuck) > flickerTime {
		c.stuckSince = now
	}
	c.lastStuck = now
	return now.Sub(c.stuckSince) >= stuckGrace
}

// noteCrash records that a container is down, and reports whether it has failed for long enough. After
// a pause, the container must first have had another run.
func (c *clocks) noteCrash(now time.Time, s symptom) bool {
	if s.lastStart.Before(c.lastPause.Truncate(time.Second)) {
		return false
	}
	if c.crashedSince.IsZero() {
		c.crashedSince = now
	}
	return s.runs >= crashRuns && now.Sub(c.crashedSince) >= crashGrace
}
