package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// restoreFlags are the flags of "holdfast restore".
type restoreFlags struct {
	empty, newIdentity     bool
	overwrite, keepVolumes bool
	claim, keyFile         string
}

func newRestore(g *global) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore (FILE | --empty)",
		Short: "Restore a node, or one claim, from a backup or a snapshot",
		Long: `Restores a backup or a snapshot into an empty root directory, or over the state
of a stopped node. The archive is verified against its checksums first; the
state is then replaced atomically. The replaced files are moved to replaced-TIME
in the root directory.

A root directory that has an identity keeps it. An empty one gets the backup's,
or with --new-identity a new one, for a second node on the same host. The last
line of the output is the command that starts the node with its configuration.

A backup with volumes restores the data of its claims too. If one of them has
data on this host, nothing is restored without --keep-volumes or --overwrite.

--claim restores the data of one claim and nothing else. The node may be
running, but no pod may use the claim. A claim that is missing is created.

--empty needs no backup: it moves a damaged store aside. The next start creates
an empty store and applies the manifest directory to it.`,
		Example: `  holdfast restore holdfast-3f9a1c-20270102T150405Z.tar.gz
  holdfast restore --root-dir /srv/second --new-identity node.tar.gz
  holdfast restore --claim shop/db --overwrite node.tar.zst
  holdfast restore --empty`,
		Args: func(_ *cobra.Command, args []string) error {
			if f.empty == (len(args) == 1) || len(args) > 1 {
				return errors.New("name one backup, or give --empty")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("claim") {
				return f.restoreClaim(cmd, g, backup.Source{File: args[0], KeyFile: f.keyFile})
			}
			if err := stopIfStoreDamaged(cmd, g); err != nil {
				return err
			}
			if f.empty {
				return emptyStore(cmd, g)
			}
			return f.restoreNode(cmd, g, backup.Source{File: args[0], KeyFile: f.keyFile})
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.empty, "empty", false, "move the store aside and start with an empty one")
	flags.BoolVar(&f.newIdentity, "new-identity", false, "discard the backup's ID and subnet; the first start chooses new ones")
	flags.BoolVar(&f.overwrite, "overwrite", false, "delete the data that claims have, and restore that of the backup")
	flags.BoolVar(&f.keepVolumes, "keep-volumes", false, "retain the data that claims have, and restore only the other claims")
	flags.StringVar(&f.claim, "claim", "", "restore only the data of this claim, as [NAMESPACE/]NAME")
	flags.StringVar(&f.keyFile, "encryption-key-file", "", `key file of an encrypted backup, which the restored node goes on using (default the node's, or "<root-dir>/encryption.key")`)
	cmd.MarkFlagsMutuallyExclusive("empty", "encryption-key-file")
	cmd.MarkFlagsMutuallyExclusive("empty", "new-identity", "claim")
	cmd.MarkFlagsMutuallyExclusive("empty", "overwrite", "keep-volumes")
	cmd.MarkFlagsMutuallyExclusive("claim", "keep-volumes")
	return cmd
}

func (f *restoreFlags) restoreNode(cmd *cobra.Command, g *global, source backup.Source) error {
	ctx, stop := interruptible(cmd)
	defer stop()
	out := newMeter(cmd.OutOrStdout())
	cfg := backup.RestoreConfig{Source: source, RootDir: g.rootDir, NewIdentity: f.newIdentity, Progress: out}
	switch {
	case f.overwrite:
		cfg.Conflict = backup.Overwrite
	case f.keepVolumes:
		cfg.Conflict = backup.Keep
	}
	done, err := backup.Restore(ctx, cfg)
	out.endLine()
	if err != nil {
		return fmt.Errorf("restore the node in %s: %w", g.rootDir, err)
	}
	printRestored(cli.Escape(cmd.OutOrStdout()), &instance.Instance{Root: done.Root}, source.File, done)
	return nil
}

func (f *restoreFlags) restoreClaim(cmd *cobra.Command, g *global, source backup.Source) error {
	out := newMeter(cmd.OutOrStdout())
	defer out.endLine()
	cfg, err := claimConfig(cmd, g, f.claim, out)
	if err != nil {
		return err
	}
	ctx, stop := interruptible(cmd)
	defer stop()
	cfg.Overwrite = f.overwrite
	index, err := backup.RestoreClaim(ctx, cfg, source)
	if err != nil {
		return fmt.Errorf("restore claim %s: %w", cfg.Claim, err)
	}
	out.Step(fmt.Sprintf("Claim %s is restored, as of %s.", cfg.Claim, index.Created.Local().Format(time.DateTime)))
	return nil
}

func emptyStore(cmd *cobra.Command, g *global) error {
	in, err := g.open()
	if err != nil {
		return err
	}
	aside, err := backup.EmptyStore(in)
	if err != nil {
		return fmt.Errorf("empty the store of %s: %w", in.Root, err)
	}
	last, _ := nodeconfig.LoadSaved(in) // the start reports damaged settings
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "The store is empty. The former one is in %s.\n%s", aside, startHint(in, backup.Start{Unit: last.Invocation.Unit}))
	return nil
}

// stopIfStoreDamaged stops an agent that runs without its store. Any other is the operator's to stop.
func stopIfStoreDamaged(cmd *cobra.Command, g *global) error {
	in, err := g.open()
	if err != nil {
		return nil //nolint:nilerr // no agent runs without an instance, and the restore reports other errors
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), apiTimeout)
	defer cancel()
	report, err := control.NewClient(in.ControlSocket()).Report(ctx)
	if err != nil || !slices.ContainsFunc(report.Problems, func(p health.Problem) bool { return p.Code == health.StoreDamaged }) {
		return nil //nolint:nilerr // the instance's lock shows whether an agent runs
	}
	_, err = stopNodeAndUnit(cmd.Context(), in, func(s string) { fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), s) })
	if err != nil {
		return err
	}
	return awaitAgentExit(cmd.Context(), in, func(string) {})
}

func printRestored(out io.Writer, in *instance.Instance, file string, done backup.Restored) {
	i := done.Index
	fmt.Fprintf(out, "Node %s is restored, as of %s.\n", i.Node, i.Created.Local().Format(time.DateTime))
	if done.Aside != "" {
		fmt.Fprintf(out, "The replaced files are in %s; remove them once the node works.\n", done.Aside)
	}
	switch {
	case done.Start.ManifestDir != in.ManifestDir():
		fmt.Fprintf(out, "It reads its manifests from %s, which is unchanged. Those of the backup are in %s.\n", done.Start.ManifestDir, in.ManifestDir())
	case i.ManifestDir != (&instance.Instance{Root: i.RootDir}).ManifestDir():
		fmt.Fprintf(out, "Its manifests came from %s and are in %s now.\n", i.ManifestDir, in.ManifestDir())
	}
	for _, v := range done.Volumes.Kept {
		fmt.Fprintf(out, "Claim %s retains the data that it has on this host.\n", v.Claim)
	}
	for _, v := range done.Volumes.Deferred {
		fmt.Fprintf(out, "The data of claim %s (%s) is not restored. Once the node runs: %s --claim %s\n", v.Claim, v.Path, backup.RestoreCommand(in, file), shellword.Quote(v.Claim))
	}
	if c := done.Start.KeyChange; c.To != "" {
		fmt.Fprintf(out, "Before you start it, set security.encryptionKeyFile to %s in %s, or the node reads its key from %s.\n",
			c.To, cmp.Or(c.Config, "its configuration file"), c.From)
	}
	fmt.Fprint(out, startHint(in, done.Start))
}

// startHint returns the lines that say how to start a restored node with its configuration.
func startHint(in *instance.Instance, start backup.Start) string {
	const lead = "Start it with: "
	switch {
	case start.Unit != "" && start.Config != "":
		return fmt.Sprintf("Set HOLDFAST_ARGS=\"--config %s\" in /etc/default/holdfast, for the backup's settings.\n%ssystemctl start %s\n", start.Config, lead, start.Unit)
	case start.Unit != "":
		return fmt.Sprintf("%ssystemctl start %s\n", lead, start.Unit)
	case start.Config != "":
		return lead + "holdfast up --detach" + rootDirFlag(in) + " --config " + shellword.Quote(start.Config) + "\n"
	default: // without flags, those of the last start apply
		return lead + "holdfast up --detach" + rootDirFlag(in) + "\n"
	}
}
