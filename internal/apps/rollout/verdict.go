package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

const (
	// PollInterval is how often a trial is observed.
	PollInterval = 2 * time.Second
	// SlowPollInterval is how often a trial that has failed is observed.
	SlowPollInterval = 10 * time.Second

	// stuckGrace is how long a pod may be unable to start. It outlasts the kubelet's first three attempts.
	stuckGrace = 45 * time.Second
	// A container fails a trial once it has crashed for crashGrace, and in at least crashRuns runs.
	crashGrace = time.Minute
	crashRuns  = 3
	// settleTime is how long all pods must stay ready. A container without a readiness probe is ready
	// between its crashes.
	settleTime = time.Minute

	// flickerTime is how long a pod may seem to be starting between two failed attempts.
	flickerTime = 15 * time.Second
	// maxStep limits the time that counts between two observations, in case the host was suspended or the
	// API was unreachable.
	maxStep = 3 * SlowPollInterval
	// eventLifetime is how long a warning event counts as evidence that a failure continues.
	eventLifetime = 2 * time.Minute
)

// A Verdict is the state of a trial.
type Verdict int

// The verdicts. Failed is not final: the trial succeeds if the workloads recover.
const (
	Pending Verdict = iota
	Succeeded
	Failed
)

// clocks measure how long a workload has been failing.
type clocks struct {
	// last is the time of the last observation.
	last time.Time
	// mostReady is the highest number of ready pods of the new version so far. A higher number is progress.
	mostReady int32

	// waited is the time without progress. excused is the additional time that an outage explains. An outage
	// is a cause other than the edit, such as a database that is down.
	waited, excused time.Duration
	// outageFor is the length of the present outage, and lastOutage is the end of the last long outage.
	outageFor  time.Duration
	lastOutage time.Time

	// stuckSince and lastStuck are the first and the last time that a pod was seen unable to start.
	stuckSince, lastStuck time.Time
	// crashedSince is the first time that a container was seen down after a crash, or zero.
	crashedSince time.Time
}

// observe advances the clocks and returns the verdict.
func (t *Trial) observe(s *snapshot, applied bool) Verdict {
	t.noteStarts(s)
	for _, w := range s.workloads {
		w.deadline = cmp.Or(t.Timeout, w.deadline)
	}

	var failure *Failure
	for _, m := range t.Members {
		w := s.workloads[m.Object]
		if w == nil || m.Ready == 0 {
			continue
		}
		if t.awaitsSibling(m, w, s) {
			m.clocks.pause(s.now)
			continue
		}
		outage := t.outage(m, w, s)
		found := m.observe(w, s, outage, t.Timeout)
		if found == nil {
			continue
		}
		if failure == nil {
			failure = found
		}
		// A failure that is certainly the edit's takes precedence over a failure that an outage may explain.
		if failure.Outage != "" && found.Outage == "" {
			failure = found
		}
	}

	ready := applied && t.isReady(s)
	restarts := t.countRestarts(s)
	t.noteHealth(s, ready)
	switch {
	case !ready:
		t.readySince = time.Time{}
	case t.readySince.IsZero() || restarts != t.restarts:
		// The settleTime begins now, and begins again after each restart of a container.
		t.readySince = s.now
		t.restarts = restarts
	case s.now.Sub(t.readySince) >= settleTime:
		t.Failure = nil
		return Succeeded
	case s.now.Sub(t.readySince) >= flickerTime:
		t.Failure = nil
	}

	if failure == nil {
		return Pending
	}
	if !failure.continues(t.Failure) {
		t.Failure = failure
	}
	return Failed
}

// noteHealth updates Healthy. After a restart of the node, pods have some time to become ready again.
func (t *Trial) noteHealth(s *snapshot, ready bool) {
	if t.firstObserved.IsZero() {
		t.firstObserved = s.now
		t.wasHealthy = t.Healthy
	}
	isReturning := t.wasHealthy && s.now.Sub(t.firstObserved) < settleTime
	hasCrashed := slices.ContainsFunc(t.Members, func(m *Member) bool { return !m.clocks.crashedSince.IsZero() })
	isUp := ready || isReturning
	t.Healthy = isUp && !hasCrashed && !t.hasNewPodRestarted(s)
}

// continues reports whether f is a later observation of an earlier failure, which may be nil.
func (f *Failure) continues(earlier *Failure) bool {
	if earlier == nil || earlier.Object != f.Object {
		return false
	}
	return earlier.Outage == f.Outage && earlier.Conclusive == f.Conclusive
}

// isReady reports whether every workload is as ready as it was before the edit.
func (t *Trial) isReady(s *snapshot) bool {
	for _, m := range t.Members {
		w := s.workloads[m.Object]
		if w != nil && !m.isReady(w) {
			return false
		}
	}
	return true
}

// isReady reports whether a workload has as many ready pods as before the edit. It does not wait for more: if
// an autoscaler adds more replicas than fit, the edit is still good. A DaemonSet whose template no longer
// matches the node desires no pod, but counts as not ready.
func (m *Member) isReady(w *workload) bool {
	if w.excluded && m.WasReady {
		return false
	}
	return readyPods(w) >= min(m.Ready, w.desired)
}

func readyPods(w *workload) int32 {
	if w.manual {
		return countReady(w.pods())
	}
	return countReady(w.current)
}

func (t *Trial) countRestarts(s *snapshot) int32 {
	var n int32
	for _, m := range t.Members {
		w := s.workloads[m.Object]
		if w == nil || m.Ready <= 0 {
			continue
		}
		for _, pod := range w.current {
			n += restartsOf(pod)
		}
	}
	return n
}

// hasNewPodRestarted reports whether a container has crashed and restarted in a pod that the edit has created.
func (t *Trial) hasNewPodRestarted(s *snapshot) bool {
	for _, m := range t.Members {
		w := s.workloads[m.Object]
		if w == nil || m.Ready <= 0 {
			continue
		}
		for _, pod := range w.current {
			isNew := !slices.Contains(m.Pods, pod.UID)
			if isNew && hasRestartedAfterCrash(pod) {
				return true
			}
		}
	}
	return false
}

func restartsOf(pod *v1.Pod) int32 {
	var n int32
	for _, status := range containerStatuses(pod) {
		n += status.RestartCount
	}
	return n
}

// observe advances the clocks of one workload, and returns its failure or nil. outage is what else
// may explain that it is not ready, and timeout is the trial's Timeout.
func (m *Member) observe(w *workload, s *snapshot, outage string, timeout time.Duration) *Failure {
	c := &m.clocks
	var step time.Duration
	if !c.last.IsZero() {
		step = min(s.now.Sub(c.last), maxStep)
	}

	c.last = s.now
	// Progress restarts the deadline, but not a fixed timeout.
	if ready := readyPods(w); ready > c.mostReady && timeout == 0 {
		c.mostReady = ready
		c.waited = 0
		c.excused = 0
	}

	if m.isReady(w) {
		return nil
	}

	found := s.symptomOf(w)
	failure := &Failure{Object: m.Object, Message: found.message, Pod: found.pod, Log: found.log}
	lacksPort := found.state == unplaced && strings.Contains(found.message, "free ports")
	overlapsOldPod := m.Object.Kind == kindDeployment && slices.ContainsFunc(w.previous, isActive)
	if lacksPort && overlapsOldPod {
		failure.Message += ` (if the old pod has the host port, set "strategy: {type: Recreate}")`
	}
	if outage != "" {
		c.excuse(s.now, step)
		if c.waited+c.excused < w.deadline {
			return nil
		}
		failure.Outage = outage
		return failure
	}
	c.outageFor = 0

	// The wait does not count while an old pod is stopping, because the new version may be unable to start yet.
	isStoppingNow := func(pod *v1.Pod) bool { return isStopping(pod, s.now) }
	if !slices.ContainsFunc(w.previous, isStoppingNow) {
		c.waited += step
	}

	mayFitSoon := found.state == unplaced && slices.ContainsFunc(s.pods, isStoppingNow)
	var isStuck, isCrashing bool
	if found.cannotStart() && !mayFitSoon {
		isStuck = c.noteStuck(s.now)
	}
	if found.state == crashed {
		isCrashing = c.noteCrash(s.now, found)
	}

	switch {
	case isStuck || isCrashing:
		failure.Conclusive = w.generation != m.Generation
		return failure
	case timeout > 0 && c.waited >= timeout:
		failure.Message = fmt.Sprintf("not ready after %v: %s", timeout, found.message)
		return failure
	case c.waited >= w.deadline:
		failure.Message = fmt.Sprintf("no progress for %v: %s", w.deadline, found.message)
		return failure
	default:
		return nil
	}
}

// excuse records an outage. A long outage discounts the failures so far. A short outage, such as the restart
// of another pod, only delays the verdict.
func (c *clocks) excuse(now time.Time, step time.Duration) {
	c.excused += step
	c.outageFor += step
	if c.outageFor < flickerTime {
		return
	}
	c.lastOutage = now
	c.stuckSince = time.Time{}
	c.crashedSince = time.Time{}
}

// pause discounts the time since the last observation, and the crashes so far.
func (c *clocks) pause(now time.Time) {
	c.last = now
	c.lastOutage = now
	c.crashedSince = time.Time{}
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
// an outage, the container must first have had another run.
func (c *clocks) noteCrash(now time.Time, s symptom) bool {
	if !s.lastStart.After(c.lastOutage) {
		return false
	}
	if c.crashedSince.IsZero() {
		c.crashedSince = now
	}
	return s.runs >= crashRuns && now.Sub(c.crashedSince) >= crashGrace
}

// symptomOf returns the worst symptom of the pods of a workload's present template.
func (s *snapshot) symptomOf(w *workload) symptom {
	var worst *symptom
	for _, pod := range w.current {
		if !isUnready(pod) {
			continue
		}
		found := diagnose(pod)
		hasSandbox := condition(pod, v1.PodReadyToStartContainers).Status == v1.ConditionTrue
		warning := s.warning(pod.UID, reason.FailedMount, reason.FailedCreatePodSandBox)
		awaitsSandbox := found.state == starting && !hasSandbox
		if awaitsSandbox && warning != "" {
			found.state = blocked
			found.message = "a pod cannot start: " + warning
		}
		if cause := s.misplacement(pod); cause != "" {
			found.state = unplaced
			found.message = "a pod cannot be scheduled: " + cause
		}
		if worst == nil || found.state > worst.state {
			worst = &found
		}
	}

	if worst != nil {
		return *worst
	}

	if w.excluded {
		return symptom{state: unplaced, message: "it has no pod, because its nodeSelector, affinity, nodeName or tolerations exclude this node"}
	}
	if warning := s.warning(w.creator, "FailedCreate"); warning != "" {
		return symptom{state: unplaced, message: "a pod cannot be created: " + warning}
	}

	for _, pod := range w.current {
		if pod.Status.Phase == v1.PodFailed && len(runsOf(pod)) == 0 {
			return symptom{state: unplaced, pod: pod.Name, message: "the node rejects a pod: " + pod.Status.Message}
		}
	}
	return symptom{message: "its pods have not been replaced"}
}

// misplacement returns why no scheduler or kubelet acts on a pod, or "". The status of such a pod stays empty.
func (s *snapshot) misplacement(pod *v1.Pod) string {
	spec := &pod.Spec
	isAssigned := func(node v1.Node) bool { return node.Name == spec.NodeName }
	isNodeUnknown := len(s.nodes) > 0 && !slices.ContainsFunc(s.nodes, isAssigned)
	awaitsOtherScheduler := spec.NodeName == "" && spec.SchedulerName != v1.DefaultSchedulerName
	isIgnored := len(pod.Status.Conditions) == 0 && s.now.Sub(pod.CreationTimestamp.Time) >= flickerTime
	switch {
	case spec.NodeName != "" && isNodeUnknown:
		return fmt.Sprintf("node %q does not exist", spec.NodeName)
	case awaitsOtherScheduler && isIgnored:
		return fmt.Sprintf("scheduler %q does not respond", spec.SchedulerName)
	default:
		return ""
	}
}

// warning returns the message of a recent warning about an object that has one of the reasons, or "".
func (s *snapshot) warning(uid types.UID, reasons ...string) string {
	for _, event := range s.warnings {
		last := cmp.Or(event.LastTimestamp.Time, event.EventTime.Time)
		if event.Series != nil {
			last = event.Series.LastObservedTime.Time
		}
		isAbout := uid != "" && event.InvolvedObject.UID == uid
		hasReason := slices.Contains(reasons, event.Reason)
		isRecent := s.now.Sub(last) < eventLifetime
		if isAbout && hasReason && isRecent {
			return event.Message
		}
	}
	return ""
}
