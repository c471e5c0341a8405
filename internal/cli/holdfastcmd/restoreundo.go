package holdfastcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// undoRestore implements "restore --undo".
func (f *restoreFlags) undoRestore(ctx context.Context, cfg restore.ClaimConfig, claims archive.Selection) error {
	out := cfg.Progress
	done, err := restore.Undo(ctx, cfg, claims, f.repository.partial)
	if err != nil {
		return fmt.Errorf("undo the restore: %w", err)
	}

	if f.dryRun {
		out.Step("This was a dry run: the undo is possible, and nothing was changed.")
		return nil
	}
	outcome := " is undone."
	if done.WasEmpty {
		outcome = " only filled empty volumes, so there is no former data to bring back. No data was changed."
	}
	out.Step("The restore of " + done.Restored.Format(time.DateTime) + outcome)
	if !done.Earlier.IsZero() {
		out.Step("Running this command again would undo the earlier restore or import of " + done.Earlier.Format(time.DateTime) + ".")
	}
	return nil
}

// undoCommand returns the command that undoes the restore of these claims.
func (f *restoreFlags) undoCommand(in *instance.Instance, claims []string) shellword.Line {
	if f.application != "" {
		return in.Holdfast("restore").Flag("--undo --application", f.application)
	}
	return undoClaimsCommand(in, claims)
}

func undoClaimsCommand(in *instance.Instance, claims []string) shellword.Line {
	command := in.Holdfast("restore").Flag("--undo")
	for _, claim := range claims {
		command = command.Flag("--claim", claim)
	}
	return command
}
