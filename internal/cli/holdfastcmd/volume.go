package holdfastcmd

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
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
		ValidArgsFunction: g.completeClaims,
		RunE: func(cmd *cobra.Command, args []string) error {
			if isTerminal(cmd.OutOrStdout()) {
				return errors.New("standard output is a terminal: redirect it to a file or a pipe")
			}
			progress := newMeter(cmd.ErrOrStderr())
			defer progress.endLine()
			in, claim, err := openClaim(cmd, g, args[0])
			if err != nil {
				return err
			}
			// Signals are not caught, because the export may be blocked on the pipe. A signal thus ends the
			// process, and the agent cleans up.
			if err := backupfile.Export(cmd.Context(), in, claim, cmd.OutOrStdout(), progress); err != nil {
				return fmt.Errorf("export claim %s: %w", claim, err)
			}
			return nil
		},
	}
}

func newVolumeImport(g *global) *cobra.Command {
	var overwrite, yes bool
	cmd := &cobra.Command{
		Use:   "import [NAMESPACE/]CLAIM [FILE]",
		Short: "Fill a claim from a tar archive",
		Long: `Fills a claim from a tar archive in FILE or on standard input, which may be
compressed with gzip or zstd. The claim must exist, and gets a volume if it has
none yet or its directory is lost. No running pod may use its directory; new pods
wait for the import.

A claim that has data is left unchanged without --overwrite. Its old data is
replaced only once the whole archive has been read, except on a raw device. It
goes to the trash, and "holdfast restore --undo" brings it back. If there is no
space to keep it, the command asks on a terminal, and otherwise needs --yes.`,
		Example: `  holdfast volume import db db.tar.gz
  restic dump latest db.tar | holdfast volume import --overwrite shop/db`,
		Args: cobra.RangeArgs(1, 2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return g.completeClaims(cmd, args, prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			input := cmd.InOrStdin()
			readsStdin := len(args) == 1 || args[1] == standardStream
			if !readsStdin {
				file, err := os.Open(args[1])
				if err != nil {
					return err
				}
				defer file.Close()
				input = file
			}
			if isTerminal(input) {
				return errors.New("standard input is a terminal: name a file, or pipe one in")
			}

			progress := newMeter(cmd.ErrOrStderr())
			defer progress.endLine()
			in, claim, err := openClaim(cmd, g, args[0])
			if err != nil {
				return err
			}
			ctx, stop := interruptible(cmd)
			defer stop()
			cfg := restore.ClaimConfig{Instance: in, Overwrite: overwrite, UndoCommand: undoClaimsCommand(in, []string{claim}).String(), Progress: progress}
			cfg.Confirm = acceptErasures
			if !yes {
				cfg.Confirm = confirmation(cmd, cmd.ErrOrStderr(), readsStdin)
			}
			if err := restore.Import(ctx, cfg, claim, input); err != nil {
				return fmt.Errorf("import claim %s: %w", claim, err)
			}
			progress.Step("Claim " + claim + " is imported.")
			return nil
		},
	}
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "replace the data that the claim has, which goes to the trash")
	cmd.Flags().BoolVar(&yes, "yes", false, "erase the present data without a question, if the disk is too full to keep it")
	return cmd
}

// openClaim returns the node of a command that acts on a claim, and the claim as NAMESPACE/NAME.
func openClaim(cmd *cobra.Command, g *global, name string) (_ *instance.Instance, claim string, err error) {
	claim, err = claimKey(name)
	if err != nil {
		return nil, "", err
	}
	in, err := openAsRoot(cmd, g)
	return in, claim, err
}

// claimKey converts [NAMESPACE/]NAME to NAMESPACE/NAME.
func claimKey(claim string) (string, error) {
	namespace, name, qualified := strings.Cut(claim, "/")
	if !qualified {
		namespace = "default"
		name = claim
	}
	if len(validation.IsDNS1123Label(namespace)) > 0 || len(validation.IsDNS1123Subdomain(name)) > 0 {
		return "", fmt.Errorf("%q is not the name of a claim: want NAME or NAMESPACE/NAME", claim)
	}
	return namespace + "/" + name, nil
}

// claimKeys is claimKey for a list. It drops repetitions.
func claimKeys(claims []string) ([]string, error) {
	var keys []string
	for _, claim := range claims {
		key, err := claimKey(claim)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}
