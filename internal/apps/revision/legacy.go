package revision

import (
	"cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// This file completes the records that earlier releases have stored.

// removeHelmErrors removes Helm's output from a record that a release before 0.8.0 has stored.
func (r *Record) removeHelmErrors() {
	remove := func(f *rollout.Failure) {
		if f == nil {
			return
		}
		if message := helmerror.RemoveFromMessage(f.Message); message != f.Message {
			f.Message = message
			f.Log.Tail = "" // the log of a hook
		}
	}
	if r.Trial != nil {
		remove(r.Trial.Failure)
	}
	if r.Rollback != nil {
		remove(r.Rollback.Failure)
	}
	for _, rev := range r.revisions() {
		rev.Message = helmerror.RemoveFromMessage(rev.Message)
	}
}

// rejectUnrecordedImages rejects the images of a rollback by 0.5.0, which did not record them.
func (r *Record) rejectUnrecordedImages() {
	if r.Rollback == nil || !r.ReturnedAt.IsZero() {
		return
	}
	if left := r.Numbered(r.Rollback.Number); left != nil {
		r.RejectImages(left, cmp.Or(r.Fallback, r.Active))
	}
}
