package restore

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// recoverVolumes completes the swaps of an interrupted restore of the node. Half a swap would otherwise count as
// data that the host has.
func (r *restoration) recoverVolumes(ctx context.Context, session *claimdata.Session) error {
	if r.DryRun || !exists(r.in.Path(instance.UnfinishedRestore)) {
		return nil
	}
	for _, v := range r.backup.AllVolumes() {
		if err := session.Recover(ctx, v); err != nil {
			return fmt.Errorf("%s: %w", v.Label(), err)
		}
	}
	return nil
}

// applyVolumes applies the plan of a node's restore. It first creates the file by which an interruption is
// reported afterwards.
func applyVolumes(ctx context.Context, root string, plan *claimdata.Plan, source claimdata.Source) error {
	file := filepath.Join(root, instance.UnfinishedRestore)
	if exists(file) {
		plan.Unfinished = filledClaims(plan)
	}
	if !plan.TouchesVolumes() || exists(file) {
		return plan.Apply(ctx, source)
	}
	if err := atomicfile.Write(file, nil, 0o600); err != nil {
		return err
	}
	err := plan.Apply(ctx, source)
	if err != nil && !plan.HasChanged() {
		// No volume was changed, so there is no mixture of data to report.
		return errors.Join(err, unfinished.MarkNodeFinished(root))
	}
	return err
}

// applyClaims is applyVolumes for the restore of some claims.
func applyClaims(ctx context.Context, root string, plan *claimdata.Plan, source claimdata.Source, progress claimdata.Progress) error {
	earlier := unfinished.Claims(root)
	plan.Unfinished = slices.DeleteFunc(filledClaims(plan), func(claim string) bool { return !slices.Contains(earlier, claim) })
	added := slices.DeleteFunc(filledClaims(plan), func(claim string) bool { return slices.Contains(earlier, claim) })
	if err := unfinished.EditClaims(root, added, nil); err != nil {
		// A full root directory must not prevent the restore of a claim on another disk.
		progress.Step(fmt.Sprintf("Warning: if this restore is interrupted, the next backup may replace its file: %v", err))
	}
	err := plan.Apply(ctx, source)
	switch {
	case err == nil:
		return markClaimsFinished(root, plan)
	case !plan.HasChanged():
		return errors.Join(err, unfinished.EditClaims(root, nil, added))
	default:
		return err
	}
}

// markClaimsFinished records that the claims of a plan which was applied need no other restore.
func markClaimsFinished(root string, plan *claimdata.Plan) error {
	return unfinished.EditClaims(root, nil, filledClaims(plan))
}

// filledClaims returns the claims that a plan gives new data, whether or not they have data now.
func filledClaims(plan *claimdata.Plan) []string {
	return slices.Concat(plan.Claims(claimdata.Fill), plan.Claims(claimdata.Replace))
}
