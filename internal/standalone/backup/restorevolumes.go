package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/hold"
)

// A Conflict says what a restore does with a volume that has data.
type Conflict int

// The ways to resolve a conflict.
const (
	Reject    Conflict = iota // restore nothing
	Overwrite                 // replace the data
	Keep                      // leave the data, and restore the other volumes
)

// A VolumePlan divides the volumes of a backup by what a restore does with them.
type VolumePlan struct {
	Restored []*claimdata.Volume
	Kept     []*claimdata.Volume // they have data
	Deferred []*claimdata.Volume // only RestoreClaim can restore them

	successions map[*claimdata.Volume]claimdata.Succession // those that rename a directory
}

// planVolumes decides what happens to each volume. It changes nothing.
func planVolumes(ctx context.Context, node *claimdata.Node, volumes []*claimdata.Volume, conflict Conflict, isCopy bool) (plan VolumePlan, _ error) {
	plan.successions = map[*claimdata.Volume]claimdata.Succession{}
	for _, v := range volumes {
		if !claimdata.CanRestore(v, isCopy) {
			plan.Deferred = append(plan.Deferred, v)
			continue
		}
		succession, err := node.Succession(v)
		if err != nil {
			return plan, fmt.Errorf("claim %s: %w", v.Claim, err)
		}
		if succession.Renames() {
			plan.successions[v] = succession
		}
		switch hasData, err := node.HasData(ctx, v); {
		case err != nil:
			return plan, fmt.Errorf("claim %s: %w", v.Claim, err)
		case succession.Obstacle != nil && conflict == Keep:
			return plan, fmt.Errorf("claim %s cannot retain its data: %w: with --overwrite it gets the data of the backup, and that data stays where it is",
				v.Claim, succession.Obstacle)
		case (hasData || succession.HasData) && conflict != Overwrite:
			plan.Kept = append(plan.Kept, v)
		default:
			plan.Restored = append(plan.Restored, v)
		}
	}
	if conflict == Reject && len(plan.Kept) > 0 {
		return plan, fmt.Errorf("these claims have data on this host: %s: give --keep-volumes to retain it, or --overwrite to delete it and restore that of the backup",
			claimNames(plan.Kept))
	}
	if len(plan.Restored)+len(plan.successions) > 0 && node.Instance.ID != "" {
		return plan, hold.CheckNoPods(ctx, node.Instance)
	}
	return plan, nil
}

// restoreVolumes reads the volumes of a backup, and restores those that the plan says.
func restoreVolumes(ctx context.Context, node *claimdata.Node, backup *reader, plan VolumePlan) error {
	var done []*claimdata.Volume
	for _, v := range backup.Volumes {
		if len(done) == len(plan.Restored) {
			break
		}
		var err error
		if slices.Contains(plan.Restored, v) {
			node.Progress.Step(v.Claim + ": restoring its data")
			if err = node.TakeOver(v, plan.successions[v]); err == nil {
				err = node.Restore(ctx, v, backup.volume(v))
			}
		} else {
			node.Progress.Begin(v.Claim+" (skipping)", v.Bytes)
			err = backup.skipVolume(ctx, v, node.Progress)
		}
		switch {
		case err != nil && len(done) > 0:
			return fmt.Errorf("claim %s: %w\nOnly the data of these claims was restored: %s. Correct the cause and repeat the restore", v.Claim, err, claimNames(done))
		case err != nil:
			return fmt.Errorf("claim %s: %w", v.Claim, err)
		case slices.Contains(plan.Restored, v):
			done = append(done, v)
		}
	}
	return keepVolumes(node, plan)
}

// keepVolumes connects the restored claims to the data that they retain. It comes last, because the
// present store does not know the new names.
func keepVolumes(node *claimdata.Node, plan VolumePlan) error {
	for _, v := range plan.Kept {
		if err := node.TakeOver(v, plan.successions[v]); err != nil {
			return fmt.Errorf("claim %s: %w\nCorrect the cause and repeat the restore", v.Claim, err)
		}
	}
	return nil
}
