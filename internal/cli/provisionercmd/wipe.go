package provisionercmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func newWipe(name string, client *controlsocket.Client) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "wipe PATH",
		Short: "Destroy the data that keeps an entry from being offered",
		Long: `Wipes an entry with its class's cleaner, after which it is offered. PATH is as
"status" shows it. Only an entry that is held back for its data, or a released volume
that cannot be identified, is wiped. The wipe continues if this command is interrupted.`,
		Example: "  " + name + " wipe /mnt/disks/ssd1",
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, _ string) (paths []string, _ cobra.ShellCompDirective) {
			entries, _ := client.Entries(cmd.Context()) // no suggestions without a provisioner
			for _, e := range entries {
				if erasable(e.State) {
					paths = append(paths, e.Path)
				}
			}
			return paths, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			path := filepath.Clean(args[0])
			if !yes {
				if err := confirm(cmd, client, path); err != nil {
					return err
				}
			}
			if err := client.Wipe(cmd.Context(), path); err != nil {
				return err
			}
			return followWipe(cmd, client, path)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return cmd
}

// erasable reports whether a volume in that state has data that waits for an operator's decision.
func erasable(s lifecycle.State) bool { return s == lifecycle.StateHeld || s == lifecycle.StateTrash }

// confirm prompts the user before the entry at path is wiped. It then checks that the entry is still the
// same, because the prompt can take arbitrarily long.
func confirm(cmd *cobra.Command, client *controlsocket.Client, path string) error {
	shown, err := entryAt(cmd.Context(), client, path)
	if err != nil {
		return err
	}
	if !erasable(shown.State) && shown.State != lifecycle.StateFailed {
		err := fmt.Errorf("%q is not waiting to be wiped: its state is %q", path, shown.State)
		if why := shown.Explain(); why != "" {
			err = fmt.Errorf("%w: %s", err, why)
		}
		return err
	}
	if err := prompt(cmd, shown); err != nil {
		return err
	}

	now, err := entryAt(cmd.Context(), client, path)
	if err != nil {
		return err
	}
	if now.Identity != shown.Identity {
		return fmt.Errorf("nothing was wiped: %q has changed in the meantime", path)
	}
	return nil
}

// prompt returns nil if the user confirms the wipe of the shown entry.
func prompt(cmd *cobra.Command, shown lifecycle.Status) error {
	what := "a directory volume"
	if shown.Identity.Kind != "" {
		what = shown.Identity.Describe()
	}
	if shown.Owner != "" {
		what += " with the data of claim " + shown.Owner
	}
	question := fmt.Sprintf("%q is %s: %s.\nDestroy all data on it? Type yes: ", shown.Path, cli.Visible(what), cli.Visible(shown.Cause()))
	if !cli.Confirm(cmd.InOrStdin(), cmd.ErrOrStderr(), question) {
		return errors.New("nothing was wiped (--yes wipes without asking)")
	}
	return nil
}

// followWipe shows the progress of a wipe until it has ended.
func followWipe(cmd *cobra.Command, client *controlsocket.Client, path string) error {
	var shown string
	for polls := 1; retry.Sleep(cmd.Context(), retry.Backoff(polls, 50*time.Millisecond, 2*time.Second)); polls++ {
		e, err := entryAt(cmd.Context(), client, path)
		switch {
		case errors.Is(err, errNoEntry) && claimdata.VolumeAt(path) != "":
			fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%q is deleted\n", path)
			return nil
		case err != nil:
			return err
		// A bound entry counts as wiped, because a pending claim binds the volume right after the wipe.
		case e.LastWipe != nil || e.State == lifecycle.StateBound:
			fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%q is wiped\n", path)
			return nil
		case e.State != lifecycle.StateCleaning:
			return fmt.Errorf("%q is not wiped yet, and the provisioner keeps trying: %s", path, e.Reason)
		case e.Progress != shown:
			shown = e.Progress
			fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), shown)
		}
	}
	return cmd.Context().Err()
}

var errNoEntry = errors.New("not an entry of a discovery directory")

func entryAt(ctx context.Context, client *controlsocket.Client, path string) (lifecycle.Status, error) {
	entries, err := client.Entries(ctx)
	if err != nil {
		return lifecycle.Status{}, err
	}
	for _, e := range entries {
		if e.Path == path {
			return e, nil
		}
	}
	return lifecycle.Status{}, fmt.Errorf("%q is %w: \"status\" lists them", path, errNoEntry)
}
