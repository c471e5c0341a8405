package editguard

import (
	"bytes"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// restore returns the documents of a file after a rollback from the failed version to the good version.
//
// Some objects are left as the failed version has them:
//   - An object that the failed version has added is retained, because another file may use it by now.
//     It is removed only if it has replaced a restored object, or restricts the restored pods.
//   - An object whose deletion may delete claims is always retained.
//   - Some kinds cannot return to an earlier version: see isIrreversible.
func restore(good, failed []manifest.Document) []manifest.Document {
	var docs []manifest.Document
	for _, d := range good {
		current, isReplaced := rollout.Find(failed, d.Key)
		switch {
		case rollout.IsJob(d.Key):
			// A restored Job would run again.
		case isReplaced && isIrreversible(d):
			// The next loop adds the failed version instead.
		case isReplaced && !bytes.Equal(current.Written, d.Written):
			docs = append(docs, retainingClaims(d))
		default:
			docs = append(docs, d)
		}
	}

	edit := rollout.Edit{Before: good, After: failed}
	for _, d := range failed {
		_, isInGood := rollout.Find(good, d.Key)
		isInTheWay := edit.IsRename(d.Key) || rollout.Restricts(d, good)
		isRemovable := isInTheWay && !mayOwnClaims(d)
		isRetained := !isInGood && !isRemovable
		if isIrreversible(d) || isRetained {
			docs = append(docs, d)
		}
	}
	sortDocuments(docs)
	return docs
}

// retainingClaims returns a document whose application deletes no claim, even if it scales a StatefulSet down.
func retainingClaims(d manifest.Document) manifest.Document {
	set, ok := d.Object.(*appsv1.StatefulSet)
	if !ok || retentionOf(set).WhenScaled != appsv1.DeletePersistentVolumeClaimRetentionPolicyType {
		return d
	}
	set = set.DeepCopy()
	set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
	d.Object = set
	// Written is canonical JSON, so the field has only this spelling.
	d.Written = bytes.ReplaceAll(d.Written, []byte(`"whenScaled":"Delete"`), []byte(`"whenScaled":"Retain"`))
	return d
}

// mayOwnClaims reports whether the deletion of an object may delete claims.
func mayOwnClaims(d manifest.Document) bool {
	switch obj := d.Object.(type) {
	case *appsv1.StatefulSet:
		deletes := retentionOf(obj).WhenDeleted == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
		return deletes && len(obj.Spec.VolumeClaimTemplates) > 0
	case *v1.Namespace, *unstructured.Unstructured:
		return true
	default:
		return false
	}
}

func retentionOf(set *appsv1.StatefulSet) appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy {
	return ptr.Deref(set.Spec.PersistentVolumeClaimRetentionPolicy, appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{})
}

// isIrreversible reports whether a return to an earlier version of a document could harm data, or cannot
// work. An earlier Job would run again, a claim cannot shrink, an earlier reclaim policy may erase a
// volume, and an earlier CRD drops the fields that it does not know.
func isIrreversible(d manifest.Document) bool {
	switch d.Key.Group {
	case "":
		return d.Key.Kind == "PersistentVolumeClaim" || d.Key.Kind == "PersistentVolume"
	case "apiextensions.k8s.io":
		return true
	default:
		return rollout.IsJob(d.Key)
	}
}
