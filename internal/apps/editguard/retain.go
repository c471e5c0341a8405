package editguard

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// neededRemovals returns the removed documents that must not be pruned yet. No file defines them any more,
// but the last good version of another file still needs them.
//
// A commit may rename a ConfigMap in one file, and the reference to it in another. If the second edit is held
// or fails, the old pods must be able to start, so the old ConfigMap is not pruned until that edit has succeeded.
func (r *round) neededRemovals() []manifest.Document {
	var docs []manifest.Document
	for file, rec := range r.records {
		stillUsed := rollout.ObjectsUsedBy(r.files[file])
		for _, key := range rollout.ObjectsUsedBy(slices.Concat(r.activeIn(file), rec.good)) {
			// If the new version uses the object too, its removal is not a part of this edit.
			if r.defined[key] != "" || slices.Contains(stillUsed, key) {
				continue
			}
			// A rollback restores the file's own objects.
			if d, wasApplied := rollout.Find(r.lastApplied, key); wasApplied && d.File != file {
				docs = append(docs, d)
			}
		}
	}
	return docs
}

// withNeededKeys returns docs, whose ConfigMaps and Secrets retain the removed keys that the active version
// of a held file needs. After the release of that file, a rollback of both files restores the keys.
func (r *round) withNeededKeys(docs []manifest.Document) []manifest.Document {
	var held []manifest.Document
	for file, rec := range r.records {
		if rec.Pending != nil {
			held = append(held, r.activeIn(file)...)
		}
	}
	if len(held) == 0 {
		return docs
	}
	return retainingKeys(r.cfg.Parser, rollout.Edit{Before: r.lastApplied, After: docs, Others: held})
}
