package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

func newRestore(g *global) *cobra.Command {
	var empty, newIdentity bool
	cmd := &cobra.Command{
		Use:   "restore (FILE | --empty)",
		Short: "Restore a backup into the root directory of a stopped node",
		Long: `Restores an archive from "holdfast backup" into an empty root directory, or over
the state of a stopped node. The archive is verified against its checksums
first; the state is then replaced atomically. The replaced files are moved to
replaced-TIME in the root directory.

A root directory that has an identity keeps it. An empty one gets the backup's,
or with --new-identity a new one, for a second node on the same host. The last
line of the output is the command that starts the node with its configuration.

--empty needs no backup: it moves a damaged store aside. The next start creates
an empty store and applies the manifest directory to it.`,
		Example: "  holdfast restore holdfast-3f9a1c-20270102T150405Z.tar.gz\n" +
			"  holdfast restore --root-dir /srv/second --new-identity node.tar.gz\n" +
			"  holdfast restore --empty",
		Args: func(_ *cobra.Command, args []string) error {
			if empty == (len(args) == 1) || len(args) > 1 {
				return errors.New("name one backup, or give --empty")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if err := stopIfStoreDamaged(cmd, g); err != nil {
				return err
			}
			if empty {
				return emptyStore(cmd, g)
			}
			out := cli.Escape(cmd.OutOrStdout())
			done, err := backup.Restore(cmd.Context(), backup.RestoreConfig{
				RootDir: g.rootDir, File: args[0], NewIdentity: newIdentity,
				Progress: func(s string) { fmt.Fprintln(out, s) },
			})
			if err != nil {
				return fmt.Errorf("restore the node in %s: %w", g.rootDir, err)
			}
			printRestored(out, &instance.Instance{Root: done.Root}, done)
			return nil
		},
	}
	cmd.Flags().BoolVar(&empty, "empty", false, "move the store aside and start with an empty one")
	cmd.Flags().BoolVar(&newIdentity, "new-identity", false, "discard the backup's ID and subnet; the first start chooses new ones")
	cmd.MarkFlagsMutuallyExclusive("empty", "new-identity")
	return cmd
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
	if err != nil || !slices.ContainsFunc(report.Problems, func(p health.Problem) bool { return p.Code == "StoreDamaged" }) {
		return nil //nolint:nilerr // the instance's lock shows whether an agent runs
	}
	_, err = stopNodeAndUnit(cmd.Context(), in, func(s string) { fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), s) })
	if err != nil {
		return err
	}
	return awaitAgentExit(cmd.Context(), in, func(string) {})
}

func printRestored(out io.Writer, in *instance.Instance, done backup.Restored) {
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
		return lead + "holdfast up --detach" + rootDirFlag(in) + " --config " + shellWord(start.Config) + "\n"
	default: // without flags, those of the last start apply
		return lead + "holdfast up --detach" + rootDirFlag(in) + "\n"
	}
}
