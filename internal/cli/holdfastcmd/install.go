package holdfastcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
	"github.com/holdfast-dev/holdfast/internal/standalone/upgrade"
)

func newInstall() *cobra.Command {
	var noStart bool
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install this file as a systemd service, or upgrade to it",
		Long: `Copies this file to ` + upgrade.InstalledProgram + `, sets up holdfast.service, and
starts it. On a host where it is installed already, this upgrades the node and
restarts no container. An upgrade checks the new version before it replaces
anything, and is undone if the node does not become ready.

It works with holdfast_VERSION_ARCH.bin from "make packages", which carries its
container runtime. The node's flags go into HOLDFAST_ARGS in
/etc/default/holdfast.`,
		Example: "  sudo ./holdfast_VERSION_amd64.bin install\n  sudo ./holdfast_VERSION_amd64.bin install --no-start",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("root-dir") {
				return errors.New("install takes no --root-dir: put it into HOLDFAST_ARGS in /etc/default/holdfast")
			}
			return upgrade.Install(cmd.Context(), supervisor.NodeUnit, !noStart, cmd.OutOrStdout())
		},
	}
	cmd.Flags().BoolVar(&noStart, "no-start", false, "install the files, but neither enable nor restart the service")
	return cmd
}

// newTryUpgrade returns the command with which installers check a new version. The holdfast-guard of
// any release may call it.
func newTryUpgrade() *cobra.Command {
	return &cobra.Command{
		Use:    upgrade.TryCommand,
		Short:  "Check that this binary and its runtime could run the node of holdfast.service",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE:   func(cmd *cobra.Command, _ []string) error { return upgrade.Try(cmd.Context(), supervisor.NodeUnit) },
	}
}
