package editguard

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// rollbacks maps the files that are to be rolled back together to their restored documents.
type rollbacks map[string][]manifest.Document

// rollBackFailed rolls back the failed files whose last good version passes the checks of an edit.
func (r *round) rollBackFailed(ctx context.Context) error {
	planned := rollbacks{}
	for _, file := range r.failed {
		planned[file] = restore(r.records[file].good, r.activeIn(file))
	}

	obstacles := map[string]string{}
	// Each file is checked against the restored versions of the other files. So if a file drops out of
	// the plan, the remaining files are checked again.
	for checked := 0; checked != len(planned); {
		checked = len(planned)
		for file := range planned {
			planned[file] = r.plannedWithKeys(file, planned)
		}
		for _, file := range slices.Sorted(maps.Keys(planned)) {
			obstacle, isPulling, err := r.checkRollback(ctx, file, planned)
			switch {
			case err != nil:
				return fmt.Errorf("check the rollback of %s: %w", file, err)
			case obstacle != "":
				obstacles[file] = obstacle
				delete(planned, file)
			case isPulling:
				r.undecided = append(r.undecided, file)
				delete(planned, file)
			}
		}
	}

	for _, file := range slices.Sorted(maps.Keys(planned)) {
		failure := r.records[file].Trial.Failure
		r.cfg.Log.Error("rolling back an edit", "file", file, "object", failure.Object.String(), "reason", failure.Message)
		r.rollBack(file, planned[file])
		r.undecided = append(r.undecided, file)
		r.wakeAfter(minBackoff)
	}

	for file, obstacle := range obstacles {
		// The rollback of another file may yet fix the workload, or remove the obstacle.
		sharesFailure := func(other string) bool { return r.records[other].Trial.Shares(r.records[file].Trial.Failure) }
		if slices.ContainsFunc(r.undecided, sharesFailure) {
			r.wakeAfter(rollout.PollInterval)
			continue
		}
		r.setObstacle(file, obstacle)
	}
	return nil
}

// checkRollback checks the planned rollback of a file. obstacle is why the rollback must not happen, or "".
// isPulling is set if the rollback only waits for its images.
func (r *round) checkRollback(ctx context.Context, file string, planned rollbacks) (obstacle string, isPulling bool, err error) {
	rec := r.records[file]
	back := r.rollbackEdit(file, planned)
	plannedFiles := slices.Collect(maps.Values(planned))
	restored := slices.Concat(plannedFiles...)
	obstacle, images, err := r.cfg.Cluster.CheckRollback(ctx, rec.Trial, back, restored)
	if err != nil || obstacle != "" {
		return obstacle, false, err
	}

	obstacle, err = r.cfg.Cluster.Exposure(ctx, back, rec.good)
	if err != nil || obstacle != "" || len(images) == 0 {
		return obstacle, false, err
	}

	if rec.pendingRollback == nil {
		rec.pendingRollback = &pendingEdit{since: time.Now()}
	}
	pending := rec.pendingRollback
	pending.problems = nil
	pending.warnings = nil
	switch {
	case r.hasImages(ctx, pending, images):
		return "", false, nil
	case len(pending.problems) > 0:
		return rollout.Unrestorable(pending.problems[0]), false, nil
	case len(pending.warnings) > 0:
		return "the images of the last good version are still being pulled", false, nil
	default:
		return "", true, nil
	}
}

// rollbackEdit returns the planned rollback of a file as an edit, from the active to the restored documents.
func (r *round) rollbackEdit(file string, planned rollbacks) rollout.Edit {
	back := rollout.Edit{Before: r.activeIn(file), After: planned[file]}
	for _, d := range r.choose() {
		if _, isPlanned := planned[d.File]; !isPlanned || rollout.IsStaticPod(d.Key) {
			back.Others = append(back.Others, d)
		}
	}
	for _, other := range slices.Sorted(maps.Keys(planned)) {
		if other != file {
			back.Others = append(back.Others, planned[other]...)
		}
	}
	back.Others = append(back.Others, r.releaseWorkloads()...)
	return back
}

// plannedWithKeys returns the restored documents of a file. Their ConfigMaps and Secrets retain the keys
// that the pods of other files need by now.
func (r *round) plannedWithKeys(file string, planned rollbacks) []manifest.Document {
	return retainingKeys(r.cfg.Parser, r.rollbackEdit(file, planned))
}

// rollBack activates the restored documents of a file. It also records the other files that are on trial for
// the failed workload, for retryPartners.
func (r *round) rollBack(file string, restored []manifest.Document) {
	rec := r.records[file]
	for name, other := range r.records {
		if name != file && other.isOnTrial() && other.Trial.Shares(rec.Trial.Failure) {
			rec.Partners = append(rec.Partners, name)
			other.Partners = append(other.Partners, file)
		}
	}
	rec.dropPendingRollback()
	rec.good = restored
	rec.Trial.RolledBack = true
	rec.Obstacle = ""
	r.activate(file, restored)
}

// retryPartners repeats the edits that were rolled back together with a file that has now been
// corrected, because the correction may need them.
func (r *round) retryPartners() {
	for file, rec := range r.records {
		if !rec.isRolledBack() || rec.Digest == "" {
			continue
		}
		digest := digestOf(r.files[file])
		if digest == rec.Digest || digest == digestOf(rec.good) {
			continue // the file is unchanged, or the edit was undone instead of corrected
		}
		for _, name := range rec.Partners {
			other := r.records[name]
			isRolledBack := other != nil && other.isRolledBack()
			if isRolledBack && slices.Contains(other.Partners, file) {
				// Without a digest, the partner's unchanged file counts as a new edit.
				other.Digest = ""
			}
		}
		rec.Partners = nil
	}
}
