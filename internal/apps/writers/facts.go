package writers

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// facts are the input of [decide].
type facts struct {
	// pod is the candidate, which waits at the gate. others are the pods that have some of its data.
	pod    podFacts
	others []podFacts
	dirs   poddata.Directories
	// claims are the candidate's claims. They are read only for a workload with several replicas.
	claims []*v1.PersistentVolumeClaim

	reservations reservations
	// competitors has an entry for each of [facts.competingReservations] whose workload could be read.
	competitors []competitor

	// oneWriter is set if the one-writer rule is on, and the candidate is long-running.
	oneWriter bool
	// wasDenied is set if the candidate has had a wait that only the owner can end.
	wasDenied bool
}

// podFacts describe a pod with data.
type podFacts struct {
	succession.Writer
	// complete is set if the fields below have been read.
	complete bool
	workload workloadFacts
	// outdated is set if the pod has an earlier template than its workload, and is not terminating.
	outdated bool

	// The remaining fields are not set for the candidate.

	// garbage is set if the garbage collector is about to delete the pod.
	garbage bool
	// sameChart is set if a chart has rendered the pod's workload together with the candidate's.
	sameChart bool
	// replaced is set if Helm is replacing the pod's workload with the candidate's, as in a rename.
	replaced bool
}

// A competitor is another workload that has reserved data of the candidate. It may have no pod at the moment.
type competitor struct {
	workload  workloadFacts
	data      poddata.Location
	sameChart bool
}

// workloadFacts describe a workload.
type workloadFacts struct {
	key workload.Key
	// live is the object in the API, and declared the object in an active revision. Either may be nil.
	live, declared runtime.Object
	// applied is live, or the version that is about to replace it. The objects of an edit reach the API one after
	// the other, so the pod of one workload can arrive before the change of another workload.
	applied runtime.Object
	// release is empty unless the workload comes from a chart.
	release types.NamespacedName

	// managed is set for the workload of an application, and not for one that was created through the API.
	managed bool
	// pruned is set if the workload's document has been removed, and the object is about to be deleted.
	pruned bool
	// shares is set if the workload or its pod template declares sharing, and chartShares if its HelmChart does.
	shares, chartShares bool
}

// desired returns the pods that the owner has asked for. Unlike the live object, they outlast "holdfast stop" and
// "kubectl scale".
func (w workloadFacts) desired() podSet {
	switch {
	case w.declared != nil:
		return podSetOf(w.declared)
	case w.pruned, w.isDeleted():
		return podSet{}
	default:
		return podSetOf(w.live)
	}
}

func (w workloadFacts) isDeleted() bool {
	return w.live == nil || metaOf(w.live).GetDeletionTimestamp() != nil
}

// isReplicated reports whether the workload has several replicas now. An autoscaler alone does not count.
func (w workloadFacts) isReplicated() bool { return podSetOf(w.live).replicas > 1 }

// allowsCopies reports whether other workloads may run the workload's programs on its data.
func (w workloadFacts) allowsCopies() bool { return w.shares || w.chartShares }

// allowsOverlap reports whether the workload's pods may write its data together with each other and with their
// successors. The annotation of a HelmChart does not cover a single replica, which may be the chart's database.
func (w workloadFacts) allowsOverlap() bool { return w.shares || (w.chartShares && w.isReplicated()) }

// contested returns the data that the candidate has in common with another pod, except the data that is evidently
// shared on purpose.
func (f facts) contested(other podFacts) []poddata.Location {
	data := f.dirs.Shared(f.pod.Data, other.Data)
	if other.Workload != f.pod.Workload {
		// With a reservation, the candidate's workload has used the data before, next to the other workload.
		return f.reservations.missing(f.pod.Workload, data)
	}

	// If a third replica writes the data anyway, a wait protects nothing.
	for _, replica := range f.others {
		if replica.Workload == f.pod.Workload && replica.UID != other.UID && replica.Started && !replica.Terminating {
			data = slices.DeleteFunc(data, sets.New(replica.Data...).Has)
		}
	}
	return data
}

// unreservedPrograms returns the candidate's programs on the data that its workload has not reserved.
func (f facts) unreservedPrograms() []poddata.Program {
	reserved := f.reservations.of(f.pod.Workload)
	return slices.DeleteFunc(f.pod.Programs(), func(p poddata.Program) bool { return reserved.Has(p.Data) })
}

// competingReservations returns the reservations of other workloads that may make the candidate wait.
func (f facts) competingReservations() reservations {
	if !f.oneWriter {
		return nil
	}
	var reserved, unreserved []poddata.Location
	for _, r := range f.reservations {
		reserved = append(reserved, r.Data)
	}
	for _, p := range f.unreservedPrograms() {
		unreserved = append(unreserved, p.Data)
	}

	shared := sets.New(f.dirs.Shared(reserved, unreserved)...)
	return slices.DeleteFunc(slices.Clone(f.reservations), func(r reservation) bool { return r.Workload == f.pod.Workload || !shared.Has(r.Data) })
}

// isLaterReplica reports whether the candidate is a replica of a StatefulSet with an ordinal above 0.
func (f facts) isLaterReplica() bool {
	return f.pod.Workload.Kind == kindStatefulSet && cmp.Or(f.pod.Pod.Labels[appsv1.PodIndexLabel], "0") != "0"
}

// writes reports whether a version of a workload writes any of some data. obj may be nil.
func (f facts) writes(obj runtime.Object, data []poddata.Location) bool {
	return len(f.dirs.Shared(data, podSetOf(obj).written())) > 0
}

// isMultiWriter reports whether some data is on a ReadWriteMany claim or a network volume. Many applications run
// several replicas on such a volume, so the replicas start. The volume does not prove that the program can share its
// files, so they get a warning.
func isMultiWriter(data poddata.Location, dirs poddata.Directories, claims []*v1.PersistentVolumeClaim) bool {
	name, _, _ := data.Claim()
	return dirs.Resolve(data).IsRemote() || slices.ContainsFunc(claims, func(claim *v1.PersistentVolumeClaim) bool {
		return claim.Namespace == name.Namespace && claim.Name == name.Name && slices.Contains(claim.Spec.AccessModes, v1.ReadWriteMany)
	})
}
