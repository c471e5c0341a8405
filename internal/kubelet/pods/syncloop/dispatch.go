package syncloop

import (
	"cmp"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// handleDelivery merges a delivery into the desired pods and dispatches the resulting updates. A delivery
// is one report from a source of pods, such as the API server or the manifest directory.
func (l *Loop) handleDelivery(d desired.Delivery) {
	if d.Source == staticpod.SourceAPI && d.Kind == desired.Full {
		// A pod that equals its last delivery causes no update, although a restore of etcd may have undone a patch.
		l.cfg.Statuses.ObserveList(d.Pods)
	}
	for _, u := range l.cfg.Desired.Merge(d, time.Now()) {
		if len(u.Pods) > 0 {
			l.cfg.Log.Debug("pods changed", "op", u.Op.String(), "source", u.Source)
		}
		l.dispatch(u)
	}
	if d.Kind == desired.Full { // only a full set shows which pods the source lacks
		l.seen.Insert(d.Source)
	}
	l.syncOrder()
	l.admitResizes()
	l.emitProblemEvents()
	l.publish()
	current := mirrorState{staticVersion: l.staticVersion, allSeen: l.allSeen()}
	if l.lastMirrorSync != current {
		l.setMirrors()
	}
	if l.allSeen() {
		l.markSynced()
	}
}

func (l *Loop) dispatch(u desired.Update) {
	pods, mirrors := split(u.Pods)
	l.handleMirrors(u.Op, mirrors)
	switch u.Op {
	case desired.OpRemove:
		l.removeAll(pods)
	case desired.OpAdd:
		l.add(pods, false)
	case desired.OpRestore:
		l.add(pods, true)
	case desired.OpUpdate, desired.OpDelete:
		for _, p := range pods {
			l.update(p)
		}
	case desired.OpReconcile:
		for _, p := range pods {
			l.reconcile(p)
		}
	case desired.OpSet: // not emitted in incremental mode
	}
}

// split separates the mirror pods from the pods that the node runs.
func split(pods []*v1.Pod) (own, mirrors []*v1.Pod) {
	for _, p := range pods {
		if staticpod.IsMirror(p) {
			mirrors = append(mirrors, p)
		} else {
			own = append(own, p)
		}
	}
	return own, mirrors
}

// add handles new pods. Running pods go first, so that their resources count when the others are
// admitted; the rest are ordered by age, as upstream does. restored is true for pods from the
// checkpoint. A previous kubelet process admitted these pods, so they skip admission.
func (l *Loop) add(pods []*v1.Pod, restored bool) {
	running := l.running()
	pods = slices.Clone(pods)
	slices.SortStableFunc(pods, func(a, b *v1.Pod) int {
		if r := running.Has(a.UID); r != running.Has(b.UID) {
			if r {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.CreationTimestamp.Unix(), b.CreationTimestamp.Unix())
	})
	// Adopt all allocations first: each uses capacity that another pod's resize may request.
	l.adoptAllocations(pods, running)
	for _, p := range pods {
		l.observe(p)
		p = l.allocated(p)
		l.setPod(p)
		needsAdmission := !restored && !running.Has(p.UID) && !mustTerminate(p)
		if needsAdmission && !l.admit(p) {
			continue
		}
		l.start(p)
	}
}

// create passes a new pod to its worker. For a static pod it first removes predecessors of the same
// name that have no worker, because a previous kubelet process created them.
func (l *Loop) create(p *v1.Pod) {
	if staticpod.IsStatic(p) {
		known := l.workerStates()
		for _, o := range l.cfg.Runtime.Pods() {
			sameName := o.Namespace == p.Namespace && o.Name == p.Name
			if !sameName || o.UID == p.UID || l.pods[o.UID] != nil {
				continue
			}
			if _, ok := known[o.UID]; !ok {
				l.cfg.Log.Info("terminating the previous pod of this name before starting its replacement", "pod", fullName(p), "podUID", o.UID)
				l.cfg.Workers.Update(orphan(&o))
			}
		}
	}
	l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Create, Pod: p, Mirror: l.mirrorOf(p)})
}

// update handles a new version of a desired pod.
func (l *Loop) update(p *v1.Pod) {
	l.observe(p)
	p = l.allocated(p)
	l.setPod(p)
	if _, ok := l.rejected[p.UID]; ok && staticpod.IsStatic(p) {
		if l.admit(p) {
			l.start(p)
		}
		return
	}
	if l.staysPending(p) && !mustTerminate(p) {
		return
	}
	if l.pendingAdmission.Has(p.UID) && mustTerminate(p) {
		l.pendingAdmission.Delete(p.UID)
		l.start(p) // terminates at once, without admission
		return
	}
	if l.waitsToStart(p.UID) {
		return // the latest version is used when the pod starts
	}
	l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Update, Pod: p, Mirror: l.mirrorOf(p)})
}

// waitsToStart reports whether a pod's start waits for its admission, for its dependencies or for
// preempted pods to terminate.
func (l *Loop) waitsToStart(uid types.UID) bool {
	return l.pendingAdmission.Has(uid) || l.awaitingDependencies[uid] != nil || l.awaitingPreemption[uid] != nil
}

// reconcile handles a change to a pod's status in the API. Conditions set by other components may
// be readiness gates, and a pod may be waiting for the names of its generated ResourceClaims.
func (l *Loop) reconcile(p *v1.Pod) {
	if old := l.pods[p.UID]; old != nil && len(old.Status.ResourceClaimStatuses) != len(p.Status.ResourceClaimStatuses) {
		l.update(p)
		return
	}
	l.observe(p)
	p = l.allocated(p)
	l.setPod(p)
	if len(p.Spec.ReadinessGates) > 0 {
		l.cfg.Workers.Trigger(p.UID)
	}
}

// remove handles a pod that its source has removed. Its termination is deferred while pods that depend
// on it are terminating.
func (l *Loop) remove(p *v1.Pod) {
	l.deletePod(p)
	delete(l.rejected, p.UID)
	delete(l.awaitingDependencies, p.UID)
	delete(l.awaitingPreemption, p.UID)
	l.pendingAdmission.Delete(p.UID)
	l.forgetResize(p)
	if l.hasTerminatingDependents(p) {
		l.deferredStops[p.UID] = p
		return
	}
	l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Remove, Pod: p})
}

// admit runs admission and reports whether the pod was admitted. A rejected API pod is killed, as upstream
// does, and its controller creates a replacement. A static pod has no controller, so housekeeping retries its
// admission. See also staysPending.
func (l *Loop) admit(p *v1.Pod) bool {
	v := l.cfg.Admit(p, l.active(p))
	if v.Wait {
		l.pendingAdmission.Insert(p.UID)
		return false
	}

	l.pendingAdmission.Delete(p.UID)
	previous, wasRejected := l.rejected[p.UID]
	if v.Reason == "" || len(v.Preempt) > 0 {
		l.startPreemption(p, v)
		if wasRejected {
			delete(l.rejected, p.UID)
			l.cfg.Statuses.Admit(p.UID)
			l.cfg.Log.Info("previously rejected pod admitted", "pod", fullName(p), "podUID", p.UID)
		}
		return true
	}

	current := rejection{v.Reason, v.Message}
	l.rejected[p.UID] = current
	if wasRejected && previous == current {
		return false // this rejection has been reported already
	}

	l.cfg.Log.Warn("pod rejected", "pod", fullName(p), "podUID", p.UID, "reason", v.Reason, "detail", v.Message)
	l.cfg.Recorder.Event(p, v1.EventTypeWarning, v.Reason, v.Message)
	if l.staysPending(p) {
		l.cfg.Statuses.Block(p, v.Reason, v.Message)
		return false
	}

	l.cfg.Statuses.Reject(p, v.Reason, v.Message)
	if !staticpod.IsStatic(p) {
		l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Kill, Pod: p})
	}
	return false
}

// staysPending reports whether an API pod was rejected for an unsupported feature. Such a pod stays Pending
// and gets no worker until it must terminate. The scheduler does not know the limitation, so each replacement
// of a failed pod would fail too, without end. A pod that has run under another kubelet fails instead: it
// cannot return to Pending, and must stop being ready.
func (l *Loop) staysPending(p *v1.Pod) bool {
	return l.rejected[p.UID].reason == reason.UnsupportedField && !staticpod.IsStatic(p) && p.Status.Phase != v1.PodRunning
}

// retryPendingAdmissions retries the undecided admissions. A pod that must terminate by now skips
// admission.
func (l *Loop) retryPendingAdmissions() {
	for uid := range l.pendingAdmission {
		p := l.pods[uid]
		if p == nil {
			continue
		}
		if mustTerminate(p) || l.admit(p) {
			l.pendingAdmission.Delete(uid)
			l.start(p)
		}
	}
	l.publish()
}

// active returns the pods that use node resources, other than except.
func (l *Loop) active(except *v1.Pod) []*v1.Pod {
	states := l.workerStates()
	var active []*v1.Pod
	for uid, p := range l.pods {
		_, rejected := l.rejected[uid]
		terminated := lifecycle.Terminal(p) || states[uid].State >= lifecycle.Terminated
		if uid == except.UID || rejected || terminated {
			continue
		}
		active = append(active, p)
	}
	return active
}

// mustTerminate reports whether a pod is being deleted or is in a terminal phase. Such a pod needs
// no admission.
func mustTerminate(p *v1.Pod) bool { return p.DeletionTimestamp != nil || lifecycle.Terminal(p) }

// observe passes the API's version of a pod to the status manager.
func (l *Loop) observe(p *v1.Pod) {
	if staticpod.IsStatic(p) {
		l.cfg.Statuses.ObserveMirror(p, l.mirrorOf(p))
		return
	}
	l.cfg.Statuses.Observe(p)
}

// mirrorOf returns the mirror pod for this version of a static pod, or nil.
func (l *Loop) mirrorOf(p *v1.Pod) *v1.Pod {
	if m := l.mirrors[fullName(p)]; m != nil && staticpod.IsStatic(p) && staticpod.Mirrors(m, p) {
		return m
	}
	return nil
}

// handleMirrors records changes to mirror pods and passes them to the status manager for the static
// pods of the same names, including those that are still terminating.
func (l *Loop) handleMirrors(op desired.Op, mirrors []*v1.Pod) {
	if len(mirrors) == 0 {
		return
	}
	terminating := map[string][]*v1.Pod{}
	for _, p := range l.removedStaticUpTo(lifecycle.Finished) {
		terminating[fullName(p)] = append(terminating[fullName(p)], p)
	}

	l.staticVersion++
	for _, m := range mirrors {
		name := fullName(m)
		if op != desired.OpRemove {
			l.mirrors[name] = m
		} else if current := l.mirrors[name]; current != nil && current.UID == m.UID { // unless it was already replaced
			delete(l.mirrors, name)
		}
		if p := l.static[name]; p != nil {
			l.observe(p)
		}
		for _, p := range terminating[name] {
			if l.pods[p.UID] == nil {
				l.observe(p)
			}
		}
	}
}

// removedStaticUpTo returns the static pods that were removed from their source and whose workers are in the
// state last or in an earlier state.
func (l *Loop) removedStaticUpTo(last lifecycle.State) []*v1.Pod {
	var terminating []*v1.Pod
	for _, info := range l.cfg.Workers.Snapshot() {
		if p := info.Pod; p != nil && info.Removed && info.State <= last && staticpod.IsStatic(p) {
			terminating = append(terminating, p)
		}
	}
	return terminating
}

// setMirrors passes the current static and mirror pods to the mirror pod manager.
func (l *Loop) setMirrors() {
	l.lastMirrorSync = mirrorState{l.staticVersion, l.allSeen()}
	static := slices.Collect(maps.Values(l.static))
	mirrors := slices.Collect(maps.Values(l.mirrors))
	l.cfg.Mirrors.Set(static, l.removedStaticPods(), mirrors, l.allSeen())
}

// allSeen reports whether every source has delivered its full set of pods.
func (l *Loop) allSeen() bool { return l.cfg.Desired.SeenAllSources(l.seen) }

func (l *Loop) problems() []health.Problem {
	var problems []health.Problem
	for _, conflict := range l.cfg.Desired.Conflicts() {
		problems = append(problems, health.Problem{
			Code:     health.PodConflict,
			Severity: health.Error,
			Object:   health.Pod(conflict.Pod.Namespace, conflict.Pod.Name),
			Message:  conflict.Message,
			Since:    l.emitted[keyOf(conflict)],
			Source:   conflict.Source,
		})
	}
	for uid, r := range l.resizes {
		if p := l.pods[uid]; p != nil && r.pending.Message != "" {
			problems = append(problems, r.problem())
		}
	}
	return append(problems, l.dependencyProblems()...)
}

// emitProblemEvents emits an event for each new problem.
func (l *Loop) emitProblemEvents() {
	current := map[problemKey]time.Time{}
	for _, conflict := range l.cfg.Desired.Conflicts() {
		key := keyOf(conflict)
		since, emitted := l.emitted[key]
		if !emitted {
			since = time.Now()
			l.cfg.Log.Warn("ignoring conflicting pod", "pod", fullName(conflict.Pod), "source", conflict.Source, "detail", conflict.Message)
			l.cfg.Recorder.Event(conflict.Pod, v1.EventTypeWarning, reason.FailedValidation, conflict.Message)
		}
		current[key] = since
	}
	l.emitted = current
}

func keyOf(conflict desired.Conflict) problemKey {
	return problemKey{conflict.Source, conflict.Message, conflict.Pod.UID}
}

func fullName(p *v1.Pod) string { return p.Namespace + "/" + p.Name }
