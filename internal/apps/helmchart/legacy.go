package helmchart

import (
	"context"
	"errors"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
)

// This file handles the failures that earlier releases of Holdfast have recorded in Helm's revisions.

// withoutOutput returns a failure that a release of Holdfast before 0.8.0 has recorded, without Helm's output.
func (f failure) withoutOutput() failure {
	message := helmerror.RemoveFromMessage(f.Message)
	if message == f.Message {
		message = helmerror.Removed
	}
	if applier.MentionsImmutable(f.Message) {
		message += "; a field is immutable" // the removal of the release depends on this word
	}
	f.Message = message
	f.Log.Tail = ""
	f.Masked = true
	return f
}

// rewriteUnmasked stores the failures from which [revisionOf] has removed Helm's output.
func (c *Controller) rewriteUnmasked(ctx context.Context, histories map[types.NamespacedName]history) error {
	var errs []error
	for release, h := range histories {
		for _, r := range h {
			if r.storesUnmasked {
				errs = append(errs, c.patchRevision(ctx, release.Namespace, r, nil, map[string]any{failureAnnotation: r.failure.encode()}))
			}
		}
	}
	return errors.Join(errs...)
}
