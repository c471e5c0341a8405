package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// UnfinishedFile is an empty file in the root directory. It exists from the time at which a restore
// begins to write volumes until the node's state is replaced too.
const UnfinishedFile = ".restore-unfinished"

// applyVolumes applies the plan of a node's restore, so that an interruption is reported afterwards.
func applyVolumes(ctx context.Context, root string, plan *claimdata.Plan, source claimdata.Source) error {
	file := filepath.Join(root, UnfinishedFile)
	if !plan.TouchesVolumes() || exists(file) {
		return plan.Apply(ctx, source)
	}
	if err := atomicfile.Write(file, nil, 0o600); err != nil {
		return err
	}
	err := plan.Apply(ctx, source)
	if err != nil && !plan.HasChanged() {
		return errors.Join(err, markFinished(root))
	}
	return err
}

func markFinished(root string) error {
	err := os.Remove(filepath.Join(root, UnfinishedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// RestoreProblems reports a restore of the node in root that was interrupted while it replaced volumes.
func RestoreProblems(root string) []health.Problem {
	file := filepath.Join(root, UnfinishedFile)
	info, err := os.Lstat(file)
	if err != nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.RestoreUnfinished,
		Severity: health.Warning,
		Object:   health.Object{Kind: "Host"},
		Since:    info.ModTime(),
		Message:  "a restore was interrupted: some claims may have the data of the backup, but the API objects were not restored",
		Hint: fmt.Sprintf(`run "holdfast down", and repeat the restore with --overwrite, which replaces what pods have written since; `+
			"or accept the node as it is, and remove %s", shellword.Quote(file)),
	}}
}
