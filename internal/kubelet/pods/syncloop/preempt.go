package syncloop

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// A Verdict is the result of admission.
type Verdict struct {
	Reason, Message string    // why the pod is rejected or does not fit yet; empty if it is admitted
	Preempt         []*v1.Pod // the pod is admitted once these have terminated
	Wait            bool      // undecided: admission is retried when Config.Decided fires
	Resource        string    // with Preempt, the insufficient resource
}

// preemptMessage is copied from the upstream kubelet.
const preemptMessage = "Preempted in order to admit critical pod"

// minPreemptionWait is the lower bound on the timeout for victims to terminate, however short their
// grace periods are. It matches upstream.
const minPreemptionWait = 10 * time.Second

// A preemption is the state of an admitted pod that waits for its victims to terminate.
type preemption struct {
	victims []types.UID
	until   time.Time // the pod starts at this time even if victims remain
}

// startPreemption kills the victims named by v and makes p wait for them.
func (l *Loop) startPreemption(p *v1.Pod, v Verdict) {
	if len(v.Preempt) == 0 {
		return
	}
	states := l.workerStates()
	r := &preemption{until: time.Now().Add(minPreemptionWait)}
	for _, victim := range v.Preempt {
		r.victims = append(r.victims, victim.UID)
		timeout := graceOf(victim) * 3 / 2
		if at := time.Now().Add(timeout); at.After(r.until) {
			r.until = at
		}
		l.preempt(p, victim, states[victim.UID], v.Resource)
	}
	l.awaitingPreemption[p.UID] = r
}

// preempt kills one victim. A victim that is itself still waiting to start is never started.
func (l *Loop) preempt(p, victim *v1.Pod, info lifecycle.Info, resourceName string) {
	if info.State >= lifecycle.Terminating {
		return // already terminating
	}
	l.cfg.Log.Warn("preempting pod to admit a critical pod", "pod", fullName(victim), "podUID", victim.UID, "preemptor", fullName(p), "resource", resourceName)
	l.cfg.Recorder.Event(victim, v1.EventTypeWarning, reason.Preempting, preemptMessage)
	l.cfg.Preempted(resourceName)
	delete(l.awaitingDependencies, victim.UID)
	delete(l.awaitingPreemption, victim.UID)
	l.cfg.Store.SetKillReason(victim.UID, reason.Preempting, preemptMessage, true)
	l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Kill, Pod: victim})
}

// checkPreemptions starts the pods whose victims have terminated or whose wait has timed out. It
// reports whether it started any.
func (l *Loop) checkPreemptions() (changed bool) {
	if len(l.awaitingPreemption) == 0 {
		return false
	}
	states := l.workerStates()
	for uid, r := range l.awaitingPreemption {
		p := l.pods[uid]
		victimsRemain := slices.ContainsFunc(r.victims, func(other types.UID) bool {
			info, hasWorker := states[other]
			return hasWorker && info.State < lifecycle.Terminated
		})
		if p != nil && victimsRemain && time.Now().Before(r.until) {
			continue
		}
		delete(l.awaitingPreemption, uid)
		if p != nil {
			l.start(p)
			changed = true
		}
	}
	return changed
}

// graceOf returns the pod's termination grace period.
func graceOf(pod *v1.Pod) time.Duration {
	seconds := int64(v1.DefaultTerminationGracePeriodSeconds)
	if own := pod.Spec.TerminationGracePeriodSeconds; own != nil {
		seconds = *own
	}
	return time.Duration(seconds) * time.Second
}
