package writers

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A decision is one check of a pod. Its methods named await return why the pod must wait, or nil.
type decision struct {
	query
	succession.Candidate
}

// awaitRemoval is the rule for all pods: a pod waits for a predecessor that is stopping, or is about to be deleted.
func (d decision) awaitRemoval(ctx context.Context, old succession.Writer) (*succession.Wait, error) {
	data := d.contested(old)
	if len(data) == 0 {
		return nil, nil
	}
	isPredecessor, err := d.isRemoved(ctx, old, data)
	if !isPredecessor {
		return nil, err
	}
	return untilStopped(old, data[0], fmt.Sprintf("%s has yet to be removed; correct any problem of its manifest or chart", old.Workload)), nil
}

// untilStopped returns the wait for a predecessor. hint says why the predecessor may not have been deleted yet.
func untilStopped(old succession.Writer, data poddata.Location, hint string) *succession.Wait {
	if old.Terminating {
		hint = "the old pod is killed at the end of its grace period; if it outlasts that, check its disk"
	}
	return &succession.Wait{
		Message: fmt.Sprintf("waiting until pod %s/%s has stopped, because it can still write %s", old.Workload.Namespace, old.Name, data),
		Hint:    hint,
	}
}

// contested returns the data that the pod has in common with another, except what is evidently meant to be shared.
// The evidence is that the pod's workload has used the data before, or that a running replica writes it too.
func (d decision) contested(old succession.Writer) []poddata.Location {
	data := d.Directories.Shared(d.Data, old.Data)
	if old.Workload != d.Workload {
		return d.state.unplaced(d.Workload, data)
	}
	for _, replica := range d.Others {
		if replica.Started && !replica.Terminating && replica.UID != old.UID && replica.Workload == d.Workload {
			data = slices.DeleteFunc(data, func(l poddata.Location) bool { return slices.Contains(replica.Data, l) })
		}
	}
	return data
}

// isRemoved reports whether a pod is terminating or about to be deleted, and its workload will not write data again.
// The pod's own workload is an exception, because the pod is what it writes the data with.
func (d decision) isRemoved(ctx context.Context, old succession.Writer, data []poddata.Location) (bool, error) {
	if old.Terminating && (old.Workload == d.Workload || old.Static) {
		return true, nil
	}
	if !old.Terminating {
		if collected, err := d.awaitsCollection(ctx, old.Pod); collected || err != nil {
			return collected, err
		}
	}

	oldKey, isBuiltIn := keyOf(old.Workload)
	if !isBuiltIn || old.Workload == d.Workload {
		return false, nil
	}
	w, err := d.workload(ctx, old.Workload)
	switch {
	case err != nil:
		return false, err
	case w.object == nil || metaOf(w.object).GetDeletionTimestamp() != nil:
		return old.Terminating, nil // otherwise the deletion has orphaned the pod
	case w.pruned:
		// Pruning may be suspended, so two workloads that both await it must not wait for each other.
		own, err := d.workloadOf(ctx, d.Writer)
		return !own.pruned && err == nil, err
	}

	if w.release.Name != "" && d.cfg.Releases != nil {
		newKey, _ := keyOf(d.Workload)
		if replaced, err := d.cfg.Releases.Replaces(ctx, w.release, newKey, oldKey); replaced || err != nil {
			return replaced, err
		}
	}
	if !old.Terminating || !hasController(old.Workload) {
		return false, nil
	}
	writes, err := d.stillWrites(ctx, w, d.Directories, data)
	return !writes, err
}

// awaitsCollection reports whether the garbage collector is about to delete a pod, because its controller or
// that object's controller has been deleted.
func (q query) awaitsCollection(ctx context.Context, obj metav1.Object) (bool, error) {
	const levels = 2 // a ReplicaSet and its Deployment, or a Job and its CronJob
	for range levels {
		refs := obj.GetOwnerReferences()
		if len(refs) != 1 {
			break // any remaining owner retains an object
		}
		key := workload.Key{Kind: refs[0].Kind, Namespace: obj.GetNamespace(), Name: refs[0].Name}
		id, isBuiltIn := keyOf(key)
		if !isBuiltIn || refs[0].APIVersion != (schema.GroupVersion{Group: id.Group, Version: "v1"}).String() {
			break
		}

		found, err := q.get(ctx, key)
		if found == nil {
			return err == nil, err
		}
		owner := metaOf(found)
		if owner.GetUID() != refs[0].UID {
			return true, nil
		}
		if owner.GetDeletionTimestamp() != nil {
			return slices.Contains(owner.GetFinalizers(), metav1.FinalizerDeleteDependents), nil
		}
		obj = owner
	}
	return false, nil
}

// compareWaits orders lasting waits first, and errors before warnings. The order of equal kinds is arbitrary but
// stable, because each change of the message changes the pod's status.
func compareWaits(a, b *succession.Wait) int {
	rank := func(w *succession.Wait) int {
		switch {
		case !w.Lasting:
			return 2
		case w.Severity == health.Warning:
			return 1
		default:
			return 0
		}
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Message, b.Message))
}
