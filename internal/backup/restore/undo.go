package restore

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// Undone is the result of Undo.
type Undone struct {
	// Restored is the time of the restore that was undone.
	Restored time.Time
	// Earlier is the time of the restore that the same command would undo next, or zero.
	Earlier time.Time
	// WasEmpty indicates that the restore had only filled empty volumes, which retain their data.
	WasEmpty bool
}

// Undo gives the selected claims and host directories the data that they had before their last restore or import.
// It stops and starts their applications as Claims does. Data that has been changed in the trash is
// rejected, unless acceptChanged is set.
func Undo(ctx context.Context, c ClaimConfig, selection archive.Selection, acceptChanged bool) (Undone, error) {
	gate, err := nodeconfig.SavedGate(c.Instance)
	if err != nil {
		return Undone{}, err
	}
	undo, err := gate.LastRestore(c.Application, selection.Has)
	if err != nil {
		return Undone{}, err
	}
	undo.AcceptChanged = acceptChanged
	undo.Foreign = c.Data.Foreign
	f := filling{ClaimConfig: c, isRestore: true, undo: undo}
	for _, name := range undo.Claims() {
		f.claims = append(f.claims, fillingClaim{name: name})
	}

	done := Undone{Restored: undo.Time(), WasEmpty: undo.WasEmpty()}
	c.Progress.Step(fmt.Sprintf("undoing the restore of %s: %s", done.Restored.Format(time.DateTime), strings.Join(f.names(), ", ")))
	if !done.WasEmpty {
		err = f.run(ctx)
	}
	if err != nil || c.DryRun {
		return done, f.withExcludeHint(err)
	}
	if err := unfinished.EditClaims(c.Instance.Root, nil, f.names()); err != nil {
		return done, err
	}
	if err := undo.Finish(); err != nil {
		return done, err
	}
	if earlier, err := gate.LastRestore(c.Application, selection.Has); err == nil && !earlier.LacksData() {
		done.Earlier = earlier.Time()
	}
	return done, nil
}

// applyUndo applies the plan of an undo while no pod can write to its volumes.
func (f filling) applyUndo(ctx context.Context, a nodeaccess.Access, plan *claimdata.Plan) error {
	if err := f.Confirm.ask(ctx, plan); err != nil {
		return err
	}
	announce(f.Progress, plan, false)
	if f.DryRun {
		return nil
	}
	if err := plan.AwaitUnmounted(ctx); err != nil {
		return err
	}
	return f.apply(ctx, a, plan)
}
