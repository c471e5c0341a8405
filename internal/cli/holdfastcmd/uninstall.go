package holdfastcmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

func newUninstall(g *global) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Stop the node and remove everything that it created on this host",
		Long: `Stops the node and its pods, then removes what the node created: containers,
images, ephemeral volumes, the store, credentials, logs, the bridge, firewall
chains and cgroups. It empties the trash in the node's pools. It retains manifests,
snapshots, the data of claims, and what restores have replaced outside the pools
(.holdfast-trash), and lists them.

A systemd unit that runs the node is stopped, and disabled unless its settings
now select another root directory.`,
		Example: "  holdfast uninstall\n  holdfast uninstall --yes --root-dir /srv/node",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := openAsRoot(cmd, g)
			if err != nil {
				return err
			}

			question := fmt.Sprintf("This stops all pods of the node in %s and removes their ephemeral volumes, images, logs, the API's objects and the trash of its pools.\n"+
				"Manifests and the data of claims are kept. Type \"yes\" to continue: ", in.Root)
			if !yes && !cli.Confirm(cmd.InOrStdin(), cmd.OutOrStdout(), question) {
				return errors.New("nothing was removed (--yes skips the confirmation)")
			}

			out := cli.Escape(cmd.OutOrStdout())
			step := func(s string) { fmt.Fprintln(out, s) }
			if err := supervisor.StopAndDisable(cmd.Context(), in, step); err != nil {
				return err
			}
			retained, notes, err := teardown.Uninstall(cmd.Context(), in, step)
			if err != nil {
				return fmt.Errorf("remove the node in %s: %w", in.Root, err)
			}

			step("The node is gone.")
			for _, path := range retained {
				step("Kept: " + path)
			}
			for _, note := range notes {
				step("Note: " + note)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
