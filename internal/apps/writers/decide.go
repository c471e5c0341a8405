package writers

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// A decision says whether the candidate waits, and what the caller must change. With the zero value, the candidate
// starts.
type decision struct {
	wait *succession.Wait
	// evict are the outdated or surplus pods to delete. Their controllers may be waiting for the candidate to become ready.
	evict []*v1.Pod
	// release are the reservations that the candidate's workload loses.
	release []reservation
}

// decide applies the predecessor rule and the one-writer rule. It skips the checks whose facts are incomplete.
func decide(f facts) decision {
	var d decision
	for _, other := range f.others {
		d.add(f.checkPredecessor(other))
	}
	if !f.isSubjectToOneWriter() {
		return d
	}

	for _, other := range f.others {
		switch {
		case !other.complete:
			// The caller reports the error, so the gate checks again.
		case other.Workload == f.pod.Workload:
			d.add(f.checkReplica(other))
		default:
			d.add(f.checkOtherWorkload(other))
		}
	}
	for _, c := range f.competitors {
		d.add(f.checkReservation(c))
	}
	d.add(f.checkFirstReplica())
	return d
}

// add merges the result of one check. Of two waits, the decision keeps the more important one.
func (d *decision) add(result decision) {
	if result.wait != nil && (d.wait == nil || compareWaits(result.wait, d.wait) < 0) {
		d.wait = result.wait
	}
	d.evict = append(d.evict, result.evict...)
	d.release = append(d.release, result.release...)
}

// isSubjectToOneWriter reports whether the one-writer rule applies to the candidate. Workloads that were created
// through the API start as in any cluster. A denied pod is an exception: its workload stops being managed when its
// chart is removed, and the pod must not start in the moments before its deletion.
func (f facts) isSubjectToOneWriter() bool {
	return f.oneWriter && f.pod.complete && (f.pod.workload.managed || f.wasDenied)
}

// checkPredecessor is the predecessor rule: the candidate waits for a pod that is stopping, or is about to be deleted.
func (f facts) checkPredecessor(other podFacts) decision {
	data := f.contested(other)
	if len(data) == 0 || !f.isBeingRemoved(other, data) {
		return decision{}
	}
	return decision{wait: waitForRemoval(other, data[0])}
}

// isBeingRemoved reports whether a pod is terminating or about to be deleted, and its workload will not write the
// data again, except through the candidate.
func (f facts) isBeingRemoved(other podFacts, data []poddata.Location) bool {
	w := other.workload
	_, isBuiltIn := keyOf(other.Workload)
	switch {
	case other.Terminating && (other.Workload == f.pod.Workload || other.Static):
		// This needs no facts from the API, so it also holds during an outage.
		return true
	case !other.complete:
		return false
	case other.garbage:
		return true
	case other.Workload == f.pod.Workload:
		// The pod is a running replica; see checkReplica.
		return false
	case !isBuiltIn:
		// Nothing is known of the plans of a bare pod's creator, or of a custom controller.
		return false
	case w.isDeleted():
		// If the pod is neither terminating nor garbage, the deletion has orphaned it, and it keeps running.
		return other.Terminating
	case w.pruned:
		// Pruning may be suspended, so two workloads that both await it must not wait for each other.
		return !f.pod.workload.pruned
	case other.replaced:
		// Helm creates the new workload before it deletes the old one.
		return true
	default:
		// A workload that still writes the data only restarts its pod. It is a neighbour, not a predecessor.
		return other.Terminating && hasController(other.Workload) && !f.writes(w.applied, data)
	}
}

// checkReplica is the one-writer rule for two pods of one workload.
func (f facts) checkReplica(other podFacts) decision {
	own := f.pod.workload
	if own.allowsOverlap() || other.Terminating || f.pod.Static {
		return decision{} // for a terminating pod, see checkPredecessor
	}
	data := f.exclusiveData(other)
	if len(data) == 0 {
		return decision{}
	}

	switch isSameVersion := hasSameTemplate(f.pod.Pod, other.Pod); {
	case !isSameVersion && f.pod.outdated:
		return f.checkOutdatedReplica(other, data[0])
	case !other.Started:
		// The gate lets only one of the two pods pass, and then checks the other pod again.
		return decision{}
	case !isSameVersion:
		// This is a rollout. Whatever its strategy says, the old pod stops first.
		return decision{wait: waitForStop(other, data[0], hintManualUpdate), evict: evictable(other)}
	case own.isReplicated():
		return decision{wait: waitAsExtraReplica(data[0])}
	default:
		// The workload has been scaled down to one replica.
		return decision{wait: waitForStop(other, data[0], hintSurplusPod), evict: surplus(other)}
	}
}

// checkOutdatedReplica is for an outdated candidate, which its controller has created in place of an evicted pod.
// It leaves the data to a current pod, even if that pod has not started yet.
func (f facts) checkOutdatedReplica(other podFacts, data poddata.Location) decision {
	switch {
	case !other.Started && (other.outdated || rollout.HasManualUpdates(f.pod.workload.live)):
		// The other pod has no better right to the data: it is outdated too, or the owner has halted the update.
		return decision{}
	case f.pod.workload.isReplicated():
		return decision{wait: waitAsExtraReplica(data)}
	default:
		return decision{wait: waitAsOutdated(data)}
	}
}

// exclusiveData returns the candidate's data that another pod of its workload must not write at the same time.
func (f facts) exclusiveData(other podFacts) []poddata.Location {
	if !f.pod.workload.isReplicated() {
		// A single replica has never shown that it can share anything, whatever kind of volume it has.
		return f.dirs.Shared(f.pod.Data, other.Data)
	}
	return f.exclusive(f.dirs.Shared(dataOf(f.pod.Programs()), dataOf(other.Programs())))
}

// exclusive returns the part of some data that only one of several replicas may write.
func (f facts) exclusive(data []poddata.Location) []poddata.Location {
	return slices.DeleteFunc(slices.Clone(data), func(l poddata.Location) bool { return isMultiWriter(l, f.dirs, f.claims) })
}

// checkFirstReplica leaves the data that the replicas of a StatefulSet have in common to the first replica, even while
// that replica has no pod. Clients use its name, and no later replica is updated unless the first is ready.
func (f facts) checkFirstReplica() decision {
	set, exists := f.pod.workload.live.(*appsv1.StatefulSet)
	if !exists || !f.isLaterReplica() || f.pod.Name == poddata.ReplicaName(set, 0) || f.pod.workload.allowsOverlap() {
		return decision{}
	}

	first := poddata.Programs(set.Namespace, poddata.ReplicaSpec(set, 0))
	data := f.exclusive(dataOf(f.dirs.Duplicates(f.pod.Programs(), first)))
	if len(data) == 0 {
		return decision{}
	}
	return decision{wait: waitAsExtraReplica(data[0])}
}

// checkOtherWorkload is the one-writer rule for the pods of two workloads.
func (f facts) checkOtherWorkload(other podFacts) decision {
	own := f.pod.workload
	if own.allowsOverlap() || other.workload.allowsOverlap() {
		return decision{}
	}
	if d := f.checkHandover(other); d.wait != nil {
		return d
	}
	if own.allowsCopies() || other.workload.allowsCopies() {
		return decision{}
	}
	return f.checkCopy(other)
}

// checkHandover is for data that an edit moves from one workload to another, whatever their programs. The pod of the
// former owner must stop, or never start, before a pod of the new owner starts.
func (f facts) checkHandover(other podFacts) decision {
	if other.Terminating {
		return decision{} // see checkPredecessor
	}

	if shared := f.dirs.Shared(f.pod.Data, other.Data); f.isGivingUp(f.pod, shared) {
		if f.isGivingUp(other, shared) {
			return decision{} // neither is the new owner, so both start as they did before the edit
		}
		return decision{wait: waitAsOutdated(shared[0])}
	}

	data := f.contested(other)
	if len(data) == 0 || !other.Started || !f.isGivingUp(other, data) {
		return decision{}
	}
	return decision{wait: waitForHandover(other, data[0]), evict: evictable(other)}
}

// isGivingUp reports whether a pod has data that the applied version of its workload does not write.
func (f facts) isGivingUp(pod podFacts, data []poddata.Location) bool {
	w := pod.workload
	switch {
	case !hasController(pod.Workload), w.live == nil, w.pruned:
		// No version of the workload follows; see isBeingRemoved.
		return false
	case f.writes(w.applied, data):
		return false
	case podSetOf(w.live).replicas == 0, f.writes(w.live, data):
		// The workload is scaled down, or its edit is about to reach the API.
		return true
	default:
		// A webhook may have added the volume to a current pod, and then no version of the workload has it.
		return pod.outdated
	}
}

// checkCopy makes the candidate wait while a pod of another workload runs the same program on its data.
func (f facts) checkCopy(other podFacts) decision {
	same := f.dirs.Duplicates(f.pod.Programs(), other.Programs())
	if len(same) == 0 || !other.Started {
		return decision{}
	}

	data := same[0].Data
	switch {
	case f.isBeingRemoved(other, f.pod.Data):
		return decision{wait: waitForRemoval(other, data)}
	case other.sameChart:
		// The chart's author has designed this, as for an API and a worker that differ only in a variable.
		return decision{}
	case other.Terminating:
		// If the other workload creates another pod, its reservation makes the wait last.
		return decision{wait: waitForRemoval(other, data)}
	case !other.workload.managed:
		// The other pod has started without waiting, so it may well be the copy. The candidate keeps its reservations.
		return decision{wait: waitForUnmanagedCopy(other.Workload, data)}
	default:
		return decision{wait: waitAsCopy(f.pod.Workload, other.Workload, data), release: f.supersededBy(other, same)}
	}
}

// supersededBy returns the candidate's reservations of the data that another workload has reserved for the same
// programs. The candidate's workload may have made them for another program, before an edit turned it into a copy.
// If it kept them, it would start as soon as the original restarts.
func (f facts) supersededBy(original podFacts, same []poddata.Program) []reservation {
	own := f.reservations.of(f.pod.Workload)
	var superseded []reservation
	for _, data := range f.dirs.Shared(dataOf(same), f.reservations.of(original.Workload).UnsortedList()) {
		if own.Has(data) {
			superseded = append(superseded, reservation{f.pod.Workload, data})
		}
	}
	return superseded
}

// checkReservation makes the candidate wait for a workload that has reserved its data for the same program. That
// workload may be stopped, or between two pods.
func (f facts) checkReservation(c competitor) decision {
	own := f.pod.workload
	if own.allowsCopies() || c.workload.allowsCopies() || c.sameChart {
		return decision{}
	}

	reserved := slices.DeleteFunc(c.workload.desired().programs(), func(p poddata.Program) bool { return p.Data != c.data })
	same := f.dirs.Duplicates(f.unreservedPrograms(), reserved)
	switch {
	case len(same) == 0:
		return decision{}
	case f.pod.Static, slices.Contains(own.desired().written(), same[0].Data):
		return decision{wait: waitAsCopy(f.pod.Workload, c.workload.key, same[0].Data)}
	default:
		// The candidate's workload no longer asks for the data, so the owner has nothing to correct.
		return decision{wait: waitAsOutdated(same[0].Data)}
	}
}

// evictable returns a pod that the candidate waits for, if the node may delete that pod. The node deletes only what
// the controller of an application's workload would delete later anyway.
func evictable(pod podFacts) []*v1.Pod {
	if !pod.outdated || !pod.workload.managed || rollout.HasManualUpdates(pod.workload.live) {
		return nil
	}
	return []*v1.Pod{pod.Pod}
}

// surplus returns a pod that a StatefulSet with one replica no longer asks for. Its controller would delete the pod
// only once the first replica is ready. The controller of a Deployment deletes the pod that is not ready instead.
func surplus(pod podFacts) []*v1.Pod {
	set, isSet := pod.workload.live.(*appsv1.StatefulSet)
	if !isSet || !pod.workload.managed || pod.Name == poddata.ReplicaName(set, 0) {
		return nil
	}
	return []*v1.Pod{pod.Pod}
}

func dataOf(programs []poddata.Program) []poddata.Location {
	data := make([]poddata.Location, len(programs))
	for i, p := range programs {
		data[i] = p.Data
	}
	return data
}
