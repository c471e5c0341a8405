package provisionercmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
)

func newTakeover(name string, client *controlsocket.Client) *cobra.Command {
	return &cobra.Command{
		Use:   "takeover DIR",
		Short: "Let this node use a held directory of volumes as it is now",
		Long: `The hostDir of a directory class is held if it belongs to another node, or if it is
not on the filesystem where this node last saw it. This command assigns the directory
to this node, with its current content. It erases nothing.

Use it after moving a disk here from a node that is gone, or when the directory's disk
is lost for good. The other node, if it still exists, loses the directory.`,
		Example: "  " + name + " takeover /srv/volumes",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := client.Takeover(cmd.Context(), args[0])
			return reportTakeover(cmd, args[0], err)
		},
	}
}

func reportTakeover(cmd *cobra.Command, dir string, err error) error {
	if err == nil {
		fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%q is this node's\n", dir)
	}
	return err
}

// newDisksTakeover extends the provisioner's takeover command in two ways. It works on a stopped node,
// because a restore may need a pool, the directory that contains the volumes of a directory class. It
// also works on the directory of a volume that is in no pool.
func newDisksTakeover(h *host) *cobra.Command {
	cmd := newTakeover("holdfast disks", &h.node)
	cmd.Short = "Let this node use a directory of volumes or backups as it is now"
	cmd.Long += `

DIR may also be the path of a hostPath, local or adopted volume, or a directory for
backups or snapshots, whose disk "holdfast status" or a command reports as missing,
or that of a raw device which a restore or an import has left partly written.`
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cli.NeedRoot(cmd); err != nil {
			return err
		}
		dir, err := filepath.Abs(args[0])
		if err != nil {
			return err
		}
		return reportTakeover(cmd, dir, h.takeover(cmd.Context(), dir))
	}
	return cmd
}

func (h *host) takeover(ctx context.Context, dir string) error {
	err := h.connect()
	if errors.Is(err, errNodeDown) {
		return h.whileStopped(func(gate *claimdata.Gate) error { return gate.Takeover(dir) })
	}
	if err != nil {
		return err
	}

	in, err := h.open()
	if err != nil {
		return err
	}
	gate, err := h.openGate(in)
	if err != nil {
		return err
	}
	if gate.IsPool(dir) {
		return h.node.Takeover(ctx, dir)
	}
	return gate.Takeover(dir)
}

// whileStopped calls do with the gate to the node's data. The node cannot start meanwhile.
func (h *host) whileStopped(do func(*claimdata.Gate) error) error {
	in, err := h.open()
	if err != nil {
		return err
	}
	release, err := in.Lock()
	if errors.Is(err, instance.ErrRunning) {
		return fmt.Errorf(`%w: stop it first, with "holdfast down"`, err)
	}
	if err != nil {
		return err
	}
	gate, err := h.openGate(in)
	if err == nil {
		err = do(gate)
	}
	return errors.Join(err, release())
}

func newDisksMove(h *host) *cobra.Command {
	return &cobra.Command{
		Use:   "move DIR NEWDIR",
		Short: "Copy a directory of volumes to another disk",
		Long: `Copies the volumes in DIR, the hostDir of a directory class, to NEWDIR, and gives
each the quota that its new filesystem supports. The node must be down. Afterwards
set the class's hostDir to NEWDIR and start the node; claims keep their names.

Nothing in DIR is erased, but the node no longer uses it. Repeat the command to resume
an interrupted move, or run "holdfast disks takeover DIR" to abandon it.`,
		Example: "  holdfast down\n  holdfast disks move /var/lib/holdfast/volumes /mnt/big/volumes",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			from, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			to, err := filepath.Abs(args[1])
			if err != nil {
				return err
			}
			return h.whileStopped(func(gate *claimdata.Gate) error {
				name, err := gate.MovePool(cmd.Context(), from, to, func(volume, claim string) {
					fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "copying %s of claim %s\n", volume, claim)
				})
				if err != nil {
					return err
				}
				fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "The volumes are in %[1]s. Set disks.directoryClassMap.%[2]s.hostDir, and that of any other class in %[3]s, "+
					"to that directory and start the node. Remove %[3]s once the applications work.\n", to, name, from)
				return nil
			})
		},
	}
}
