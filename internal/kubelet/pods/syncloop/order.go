package syncloop

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// orderPeriod is the interval at which starts and stops that wait for other pods are rechecked. The
// timer runs only while there are any.
const orderPeriod = 200 * time.Millisecond

// A dependencyWait is the state of an admitted pod whose start waits for other pods.
type dependencyWait struct {
	why   startorder.Wait
	since time.Time
}

// start starts a pod once its dependencies are ready. A pod that is already running, or replaces a
// running pod of the same name, does not wait: the order applies to starts and never takes a pod
// down.
func (l *Loop) start(p *v1.Pod) {
	delete(l.deferredStops, p.UID)
	if l.awaitingPreemption[p.UID] != nil {
		return // checkPreemptions starts it
	}
	if !startorder.HasDependencies(p) || l.runsNamed(p) {
		delete(l.awaitingDependencies, p.UID)
		l.create(p)
		return
	}
	if l.awaitingDependencies[p.UID] == nil { // evaluated once the whole delivery has been merged
		l.awaitingDependencies[p.UID] = &dependencyWait{since: time.Now()}
	}
}

// runsNamed reports whether the runtime is running any pod with the namespace and name of p.
func (l *Loop) runsNamed(p *v1.Pod) bool {
	for _, o := range l.cfg.Runtime.Pods() {
		if o.Namespace == p.Namespace && o.Name == p.Name && isRunning(&o) {
			return true
		}
	}
	return false
}

// syncOrder starts and stops the pods that no longer have to wait. It reports whether the published
// state has changed.
func (l *Loop) syncOrder() (changed bool) {
	changed = l.checkPreemptions()
	for uid, wait := range l.awaitingDependencies {
		p := l.pods[uid]
		if p == nil {
			delete(l.awaitingDependencies, uid)
			continue
		}
		why := startorder.Waits(p, l.static, l.cfg.Store.Get)
		if why.Message == "" {
			delete(l.awaitingDependencies, uid)
			l.cfg.Log.Debug("pod dependencies are ready", "pod", fullName(p), "podUID", uid)
			l.create(p)
			changed = true
			continue
		}
		if why != wait.why {
			wait.why = why
			changed = true
			l.reportDependencyWait(p, why)
		}
	}

	for uid, p := range l.deferredStops {
		if !l.hasTerminatingDependents(p) {
			delete(l.deferredStops, uid)
			l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Remove, Pod: p})
		}
	}
	return changed
}

func (l *Loop) reportDependencyWait(p *v1.Pod, why startorder.Wait) {
	kind := v1.EventTypeNormal
	if why.Invalid {
		kind = v1.EventTypeWarning
	}
	l.cfg.Log.Info("pod is waiting for its dependencies", "pod", fullName(p), "podUID", p.UID, "detail", why.Message)
	l.cfg.Recorder.Event(p, kind, reason.WaitingForPod, why.Message)
}

// removeAll removes pods, each before its dependencies.
func (l *Loop) removeAll(pods []*v1.Pod) {
	for _, group := range startorder.StopOrder(pods) {
		for _, p := range group {
			l.remove(p)
		}
	}
}

// hasTerminatingDependents reports whether a pod that depends on p is also being removed and has
// not terminated yet. Dependents that are still desired do not delay p.
func (l *Loop) hasTerminatingDependents(p *v1.Pod) bool {
	if !staticpod.IsStatic(p) {
		return false
	}
	for _, other := range l.deferredStops {
		if startorder.DependsOn(other, p) {
			return true
		}
	}
	for _, other := range l.removedStaticUpTo(lifecycle.Terminated - 1) {
		if startorder.DependsOn(other, p) {
			return true
		}
	}
	return false
}

func (l *Loop) dependencyProblems() []health.Problem {
	var problems []health.Problem
	for uid, wait := range l.awaitingDependencies {
		if p := l.pods[uid]; p != nil && wait.why.Message != "" {
			problems = append(problems, health.Problem{
				Code:     health.DependencyNotReady,
				Severity: health.Error,
				Object:   health.Pod(p.Namespace, p.Name),
				Message:  wait.why.Message,
				Since:    wait.since,
			})
		}
	}
	return problems
}

// removedStaticPods returns the static pods that were removed from their source and have not
// finished yet.
func (l *Loop) removedStaticPods() []*v1.Pod {
	return slices.AppendSeq(l.removedStaticUpTo(lifecycle.Finished-1), maps.Values(l.deferredStops))
}
