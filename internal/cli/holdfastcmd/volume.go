package holdfastcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
)

func newVolume(g *global) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "volume",
		Short: "Export and import the data of a claim, as a tar stream",
		Example: `  holdfast volume export shop/db > db.tar
  holdfast volume export shop/db | holdfast volume import shop/db-copy`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },

		SuggestionsMinimumDistance: 2,
	}
	cmd.AddCommand(newVolumeExport(g), newVolumeImport(g))
	return cmd
}

func newVolumeExport(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "export [NAMESPACE/]CLAIM",
		Short: "Write the data of a claim to standard output",
		Long: `Writes the data of a claim to standard output as an uncompressed tar archive, as
of one instant. Its pods may be frozen meanwhile, as for "holdfast backup
--volumes"; standard error says so. The node may be running or stopped.`,
		Example: `  holdfast volume export db | zstd > db.tar.zst
  holdfast volume export shop/db | restic backup --stdin --stdin-filename db.tar`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if isTerminalFile(cmd.OutOrStdout()) {
				return errors.New("standard output is a terminal: redirect it to a file or a pipe")
			}
			progress := newMeter(cmd.ErrOrStderr())
			defer progress.endLine()
			cfg, err := claimConfig(cmd, g, args[0], progress)
			if err != nil {
				return err
			}
			// A signal ends the process, which may be blocked on the pipe. The agent cleans up.
			if err := backup.Export(cmd.Context(), cfg, cmd.OutOrStdout()); err != nil {
				return fmt.Errorf("export claim %s: %w", cfg.Claim, err)
			}
			return nil
		},
	}
}

func newVolumeImport(g *global) *cobra.Command {
	var overwrite bool
	cmd := &cobra.Command{
		Use:   "import [NAMESPACE/]CLAIM",
		Short: "Fill a claim from standard input",
		Long: `Fills a claim from an uncompressed tar archive on standard input. The claim must
exist, and gets a volume if it has none yet. No running pod may use it; new pods
wait for the import.

A claim that has data is left unchanged without --overwrite. Its old data is
deleted only once the whole archive has been read, except on a raw device.`,
		Example: `  holdfast volume import db < db.tar
  restic dump latest db.tar | holdfast volume import --overwrite shop/db`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if isTerminalFile(cmd.InOrStdin()) {
				return errors.New("standard input is a terminal: redirect it from a file or a pipe")
			}
			progress := newMeter(cmd.ErrOrStderr())
			defer progress.endLine()
			cfg, err := claimConfig(cmd, g, args[0], progress)
			if err != nil {
				return err
			}
			ctx, stop := interruptible(cmd)
			defer stop()
			cfg.Overwrite = overwrite
			if err := backup.Import(ctx, cfg, cmd.InOrStdin()); err != nil {
				return fmt.Errorf("import claim %s: %w", cfg.Claim, err)
			}
			progress.Step("Claim " + cfg.Claim + " is imported.")
			return nil
		},
	}
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "delete the data that the claim has")
	return cmd
}

// claimConfig returns the configuration of a command that acts on a claim, given as [NAMESPACE/]NAME.
func claimConfig(cmd *cobra.Command, g *global, claim string, progress *meter) (backup.ClaimConfig, error) {
	namespace, name, qualified := strings.Cut(claim, "/")
	if !qualified {
		namespace, name = "default", claim
	}
	if len(validation.IsDNS1123Label(namespace)) > 0 || len(validation.IsDNS1123Subdomain(name)) > 0 {
		return backup.ClaimConfig{}, fmt.Errorf("%q is not the name of a claim: want NAME or NAMESPACE/NAME", claim)
	}
	in, err := g.open()
	if err == nil {
		err = cli.NeedRoot(cmd)
	}
	return backup.ClaimConfig{Instance: in, Claim: namespace + "/" + name, Progress: progress}, err
}
