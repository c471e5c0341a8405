package holdfastcmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
	"github.com/holdfast-dev/holdfast/internal/standalone/upgrade"
)

func newInstall() *cobra.Command {
	var noStart bool
	var f upflags.Flags
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install this file as a systemd service, or upgrade to it",
		Long: `Copies this file to ` + upgrade.InstalledProgram + `, sets up holdfast.service, and
starts it. On a host where it is installed already, this upgrades the node and
restarts no container. An upgrade checks the new version before it replaces
anything, and is undone if the node does not become ready.

It works with holdfast_VERSION_ARCH.bin from "make packages", which carries its
container runtime. The flags that configure the node are checked, and saved in
HOLDFAST_ARGS in /etc/default/holdfast with those that are already there. If they give
the node a manifest repository, the command also waits for its first fetch, and
exits as "holdfast sources fetch" does.`,
		Example: "  sudo ./holdfast_VERSION_amd64.bin install\n  sudo ./holdfast_VERSION_amd64.bin install --no-start\n" +
			"  sudo ./holdfast_VERSION_amd64.bin install --manifest-repository https://git.example.com/ops/fleet.git",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("root-dir") {
				return errors.New("install takes no --root-dir: put it into HOLDFAST_ARGS in /etc/default/holdfast")
			}
			options := upgrade.InstallOptions{Start: !noStart}
			var cfg nodeconfig.Config
			if len(f.Given()) > 0 {
				var err error
				options.Environment, cfg, err = upgrade.PrepareFlags(&f)
				if err != nil {
					return fmt.Errorf("nothing was installed: %w", err)
				}
			}
			if err := upgrade.Install(cmd.Context(), supervisor.NodeUnit, options, cmd.OutOrStdout()); err != nil {
				return err
			}
			if noStart || !cfg.ManifestRepository.IsSet() {
				return nil
			}

			in, err := instance.Open(cfg.RootDir)
			if err != nil {
				return err
			}
			return fetchRepository(cmd.Context(), in, "", cmd.OutOrStdout())
		},
	}
	f.BindSettings(cmd.Flags())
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
