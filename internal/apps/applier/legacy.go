package applier

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// This file recognizes the state files and the objects that earlier releases have written.

// AcceptsGroup reports whether an Applier's state file has a document of an API group.
func AcceptsGroup(stateFile, group string) bool {
	saved, _ := readState(stateFile) // Run reports the error
	return slices.ContainsFunc(saved.Documents, func(sd savedDocument) bool {
		d, err := sd.document()
		return err == nil && d.Key.Group == group
	})
}

// recordUnmarked records, once, the managed objects that have no mark and have not just got one: those that are
// retained, frozen or about to be pruned. Any other object without a mark is a copy from an older backup.
// Releases before 0.7.0 marked no objects, so the first reconcile after the upgrade has to do that.
func (r *round) recordUnmarked() {
	if r.accepted.unmarked != nil || len(r.unlisted) > 0 {
		return
	}
	uids := []types.UID{}
	for key, obj := range r.live {
		_, isApplied := r.applied[key]
		if !isApplied && !metav1.HasAnnotation(obj.ObjectMeta, MarkAnnotation) {
			uids = append(uids, obj.UID)
		}
	}
	slices.Sort(uids)
	r.accepted.setUnmarked(uids)
	r.marks.unmarked.Store(&uids)
}
