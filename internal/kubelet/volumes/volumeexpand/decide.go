package volumeexpand

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
)

// markInProgress returns the claim with its resize marked as in progress on the node, or nil if the
// claim's resizer does not use allocatedResourceStatuses.
func markInProgress(claim *v1.PersistentVolumeClaim) *v1.PersistentVolumeClaim {
	if claim.Status.AllocatedResourceStatuses[v1.ResourceStorage] == "" {
		return nil
	}
	out := claim.DeepCopy()
	out.Status.AllocatedResourceStatuses[v1.ResourceStorage] = v1.PersistentVolumeClaimNodeResizeInProgress
	return out
}

// markFinished returns the claim with its new capacity and without resize status or conditions.
func markFinished(claim *v1.PersistentVolumeClaim, size resource.Quantity) *v1.PersistentVolumeClaim {
	out := claim.DeepCopy()
	if out.Status.Capacity == nil {
		out.Status.Capacity = v1.ResourceList{}
	}
	out.Status.Capacity[v1.ResourceStorage] = size
	delete(out.Status.AllocatedResourceStatuses, v1.ResourceStorage)
	if len(out.Status.AllocatedResourceStatuses) == 0 {
		out.Status.AllocatedResourceStatuses = nil
	}
	out.Status.Conditions = slices.DeleteFunc(out.Status.Conditions, func(c v1.PersistentVolumeClaimCondition) bool { return resizeConditions[c.Type] })
	return out
}

// isSuperseded reports whether a claim requests another size than the one that is being applied. Its resizer
// turns to the new size only once the present expansion has finished or is infeasible.
func isSuperseded(claim *v1.PersistentVolumeClaim) bool {
	allocated, ok := claim.Status.AllocatedResources[v1.ResourceStorage]
	return ok && allocated.Cmp(*claim.Spec.Resources.Requests.Storage()) != 0
}

// markFailed returns the claim with a NodeResizeError condition. An infeasible resize is also
// marked as infeasible, and the claim waits for a different size.
func markFailed(claim *v1.PersistentVolumeClaim, growErr error, infeasible bool, now time.Time) *v1.PersistentVolumeClaim {
	out := claim.DeepCopy()
	if infeasible && out.Status.AllocatedResourceStatuses[v1.ResourceStorage] != "" {
		out.Status.AllocatedResourceStatuses[v1.ResourceStorage] = v1.PersistentVolumeClaimNodeResizeInfeasible
	}
	message := fmt.Sprintf("failed to expand pvc with %v", growErr) // upstream's message
	for i := range out.Status.Conditions {
		c := &out.Status.Conditions[i]
		if c.Type == v1.PersistentVolumeClaimNodeResizeError {
			c.Status = v1.ConditionTrue
			c.Message = message
			return out
		}
	}
	out.Status.Conditions = append(out.Status.Conditions, v1.PersistentVolumeClaimCondition{
		Type: v1.PersistentVolumeClaimNodeResizeError, Status: v1.ConditionTrue, LastTransitionTime: metav1.NewTime(now), Message: message,
	})
	return out
}

// resizeConditions are the condition types that describe an expansion.
var resizeConditions = map[v1.PersistentVolumeClaimConditionType]bool{
	v1.PersistentVolumeClaimResizing:                true,
	v1.PersistentVolumeClaimFileSystemResizePending: true,
	v1.PersistentVolumeClaimControllerResizeError:   true,
	v1.PersistentVolumeClaimNodeResizeError:         true,
}

// patchOf returns the patch from before to after. It applies only if the claim's resourceVersion is
// unchanged.
func patchOf(before, after *v1.PersistentVolumeClaim) ([]byte, error) {
	unversioned := before.DeepCopy()
	unversioned.ResourceVersion = "" // forces resourceVersion into the patch
	from, err := json.Marshal(unversioned)
	if err != nil {
		return nil, err
	}
	to, err := json.Marshal(after)
	if err != nil {
		return nil, err
	}
	return strategicpatch.CreateTwoWayMergePatch(from, to, v1.PersistentVolumeClaim{})
}
