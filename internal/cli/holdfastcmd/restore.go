package holdfastcmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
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
or with --new-identity a new one, for a second node on the same host.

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
			printRestored(out, g, done)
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
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "The store is empty. The former one is in %s.\n%s", aside, upHint(in.Root, ""))
	return nil
}

func printRestored(out io.Writer, g *global, done backup.Restored) {
	i := done.Index
	fmt.Fprintf(out, "Node %s is restored, as of %s.\n", i.Node, i.Created.Local().Format("2006-01-02 15:04:05"))
	if done.Aside != "" {
		fmt.Fprintf(out, "The replaced files are in %s; remove them once the node works.\n", done.Aside)
	}
	if i.ManifestDir != (&instance.Instance{Root: i.RootDir}).ManifestDir() {
		fmt.Fprintf(out, "Its manifests came from %s and are in %s now: that is where \"holdfast up\" reads unless --manifest-dir says otherwise.\n",
			i.ManifestDir, (&instance.Instance{Root: g.rootDir}).ManifestDir())
	}
	fmt.Fprint(out, upHint(g.rootDir, i.Node))
}

// upHint returns the command that starts the restored node.
func upHint(root, name string) string {
	command := "holdfast up --detach" + rootDirFlag(&instance.Instance{Root: root})
	if name != "" {
		command += " --node-name " + shellWord(name)
	}
	return "Start it with: " + command + "\n"
}
