package holdfastcmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/keptsecrets"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

// uninstallFlags are the flags of `holdfast uninstall`.
type uninstallFlags struct {
	yes, purge, ignoreNotFound bool
}

func newUninstall(g *global) *cobra.Command {
	var f uninstallFlags
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Stop the node and remove everything that it created on this host",
		Long: `Stops the node and its pods, then removes what the node created: containers,
images, ephemeral volumes, the store, credentials, logs, the bridge, firewall
chains and cgroups. It empties the trash in the node's pools. It keeps manifests,
snapshots, the data of claims, and what restores have replaced outside the pools
(.holdfast-trash), and lists them. The next node in the same root directory runs
those manifests, and gives that data to claims of the same name. It also gets the
Secrets that the data may need, such as the passwords that charts have generated.

With --purge, the next node starts empty: the command also erases the manifests,
image archives, snapshots, encryption key and data of claims that are in the root
directory, and then removes the directory if it is empty. It erases nothing
outside that directory, follows no symlink, and stops at a mount point. It keeps
disk-records, which tells the next node which disks contain data.

A systemd unit that runs the node is stopped, and disabled unless its settings
now select another root directory.`,
		Example: `  holdfast uninstall
  holdfast uninstall --yes --root-dir /srv/node
  holdfast uninstall --yes --purge --ignore-not-found --root-dir "$root"   # after a CI job`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := openAsRoot(cmd, g)
			if errors.Is(err, instance.ErrNone) {
				return f.withoutNode(cmd, g.rootDir)
			}
			if err != nil {
				return err
			}
			return f.run(cmd, in)
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.yes, "yes", false, "do not ask for confirmation")
	flags.BoolVar(&f.purge, "purge", false, "also erase the data of claims, the manifests and the node's other files in the root directory")
	flags.BoolVar(&f.ignoreNotFound, "ignore-not-found", false, "exit with 0 if the root directory has no node, unless --purge finds data that a node has left")
	return cmd
}

// withoutNode handles a root directory that has no node.
func (f *uninstallFlags) withoutNode(cmd *cobra.Command, root string) error {
	if !f.ignoreNotFound && f.purge {
		return fmt.Errorf("%s: %w, so --purge erases nothing (check --root-dir, or add --ignore-not-found to list what an uninstalled node has left)", root, instance.ErrNone)
	}
	if !f.ignoreNotFound {
		return fmt.Errorf("%s: %w (check --root-dir, or add --ignore-not-found)", root, instance.ErrNone)
	}
	if f.purge {
		if err := teardown.PurgeWithoutNode(root); err != nil {
			return err
		}
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "There is no node in %s.\n", root)
	return nil
}

func (f *uninstallFlags) run(cmd *cobra.Command, in *instance.Instance) error {
	if f.purge {
		if err := teardown.CheckPurge(in); err != nil {
			return fmt.Errorf("nothing was removed: %w (omit --purge to retain the data)", err)
		}
	}
	if !f.yes && !cli.Confirm(cmd.InOrStdin(), cmd.OutOrStdout(), f.question(in.Root)) {
		return errors.New("nothing was removed (--yes skips the confirmation)")
	}

	out := cli.Escape(cmd.OutOrStdout())
	step := func(s string) { fmt.Fprintln(out, s) }
	if err := supervisor.StopAndDisable(cmd.Context(), in, step); err != nil {
		return err
	}
	if f.purge {
		if err := teardown.Purge(in, step); err != nil {
			return err
		}
	} else if err := keptsecrets.Save(cmd.Context(), in); err != nil {
		return fmt.Errorf("the node is stopped, but nothing was removed: cannot keep the Secrets that its data may need: %w; "+
			"to uninstall without them, move %s away first", err, in.Path("etcd"))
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
}

// question returns the request for confirmation.
func (f *uninstallFlags) question(root string) string {
	data := "Manifests, the data of claims and the Secrets that it may need are kept."
	if f.purge {
		data = "It also ERASES the data of claims, the manifests, image archives, snapshots and encryption key in that directory."
	}
	return fmt.Sprintf("This stops all pods of the node in %s and removes their ephemeral volumes, images, logs, the API's objects and the trash of its pools.\n"+
		"%s Type \"yes\" to continue: ", root, data)
}
