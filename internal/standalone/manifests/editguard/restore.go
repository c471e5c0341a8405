package editguard

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

// restore returns the documents of a file after a rollback from the failed version to the good one.
//
// Some objects are left as the failed version has them. An object that it has added stays, because
// another file may use it by now, unless it has taken the place of one that returns. And some kinds
// cannot go back: see isIrreversible.
func restore(good, failed []manifest.Document) []manifest.Document {
	docs := slices.DeleteFunc(slices.Clone(good), func(d manifest.Document) bool {
		_, isReplaced := rollout.Find(failed, d.Key)
		return rollout.IsJob(d.Key) || (isReplaced && isIrreversible(d))
	})
	edit := rollout.Edit{Before: good, After: failed}
	for _, d := range failed {
		_, isOld := rollout.Find(good, d.Key)
		if isIrreversible(d) || (!isOld && !edit.IsRename(d.Key)) {
			docs = append(docs, d)
		}
	}
	sortDocuments(docs)
	return docs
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
