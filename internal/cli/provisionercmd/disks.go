package provisionercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

var errNodeDown = errors.New(`no node runs, so it is not known which disks are volumes (start it with "holdfast up")`)

// A GateOpener returns the [claimdata.Gate] that guards the data of a node's claims, with the settings of
// the node's last start. The caller supplies it, because reading the node's configuration here would
// link the whole node into holdfast-provisioner.
type GateOpener func(*instance.Instance) (*claimdata.Gate, error)

// A host is what "holdfast disks" inspects: the block devices and the running node.
type host struct {
	// open returns the node that the command acts on.
	open      func() (*instance.Instance, error)
	openGate  GateOpener
	inventory *diskprobe.Inventory
	// node reaches the running node's provisioner. The methods rows and connect set its socket.
	node controlsocket.Client
}

// NewDisks returns the command "holdfast disks" for the node that open returns.
func NewDisks(open func() (*instance.Instance, error), gate GateOpener) *cobra.Command {
	h := &host{open: open, openGate: gate, inventory: diskprobe.New()}
	var format cli.Format
	var selector selectorFlag
	cmd := &cobra.Command{
		Use:   "disks",
		Short: "Show every disk and volume directory of this host, with its state and the reason",
		Long: `Shows the host's disks and partitions, the entries of discovery directories,
and directory volumes. Without a running node it shows the disks alone.

  system    contains the operating system
  in use    mounted, or part of something else
  has data  contains data that no claim uses. The data stays until you erase it with
            "holdfast disks wipe". In JSON and metrics, this state is "foreign data"
  free      blank; for a class's directory, its free space
  offered   has a PersistentVolume that waits for a claim
  bound     belongs to a claim
  released  still contains the data of a deleted claim
  trash     is a deleted directory volume, which "holdfast disks undelete" brings back,
            or data that a restore has replaced, which "holdfast restore --undo" brings back
  cleaning  is being wiped or deleted
  failed    needs attention
  vanished  was a volume, but its disk or directory is missing
  ignored   is in a discovery directory, but is neither a disk nor a mount point`,
		Example: "  holdfast disks\n  holdfast disks -o wide   # with volumes, paths and last wipes\n  holdfast disks -o json\n" +
			"  holdfast disks --selector '{minSize: 500Gi, rotational: false}'",
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			rows, err := h.rows(cmd.Context())
			if errors.Is(err, errNodeDown) {
				fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), "Note:", err)
			} else if err != nil {
				return err
			}
			rows, err = selector.filter(rows, h.inventory)
			if err != nil {
				return err
			}
			for _, path := range measureUsage(cmd.Context(), rows) {
				fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Note: the usage of %q is unknown, because it did not respond within %s\n", path, pathTimeout)
			}
			if h.node.Socket != "" && (format == cli.Table || format == cli.Wide) {
				empty, err := h.node.EmptyClasses(cmd.Context())
				if err != nil {
					return err
				}
				for _, e := range empty {
					fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Note: the directory %q of class %s %s\n", e.Path, e.Class, e.Reason)
				}
			}
			return printDisks(cmd.OutOrStdout(), rows, format, time.Now())
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	cmd.Flags().Var(&selector, "selector", "show only the disks that this deviceSelector matches")
	cmd.AddCommand(newDisksWipe(h), newDisksAssign(h), newDisksUndelete(h), newDisksUnbind(h), newDisksTakeover(h), newDisksMove(h))
	return cmd
}

func newDisksWipe(h *host) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "wipe NAME",
		Short: "Destroy the data on a disk or in a directory that no claim uses",
		Long: `Destroys what "holdfast disks" shows as "has data" or "trash", after confirmation. NAME is
a name or a path from that table, or the [NAMESPACE/]NAME of the claim that had the data.
A disk or directory that is mounted, part of the system, or used by a claim is rejected.

The directory of an ordinary volume is deleted. A disk in a discovery directory is wiped, and
is then available to new claims. The node finishes both even if you interrupt this command.
Any other disk is overwritten with zeros, and this command must keep running until that is done.`,
		Example: "  holdfast disks wipe sdb\n  holdfast disks wipe default/db\n  holdfast disks wipe --yes /mnt/disks/ssd1",
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			if rows, err := h.rows(cmd.Context()); err == nil && len(args) == 0 {
				for _, row := range slices.DeleteFunc(rows, func(r DiskRow) bool { return !erasable(r.State) }) {
					names = append(names, row.Name)
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			row, err := h.wipeable(cmd.Context(), args[0])
			if err == nil && !yes {
				err = h.confirm(cmd, args[0], row)
			}
			if err != nil {
				return err
			}
			if row.Replaced {
				return h.wipeReplaced(cmd, row)
			}
			if !row.Managed {
				return h.wipeDevice(cmd, row)
			}
			if err := h.node.Wipe(cmd.Context(), row.Path); err != nil {
				return err
			}
			return followWipe(cmd, &h.node, row.Path)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return cmd
}

// rows returns the table of "holdfast disks". With errNodeDown it returns only the devices.
func (h *host) rows(ctx context.Context) ([]DiskRow, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	disks, err := h.inventory.Disks(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the host's disks: %w", err)
	}

	var running bool
	in, err := h.open()
	if err == nil {
		err = in.CheckAccess()
	}
	if err == nil {
		_, running = in.Running()
		h.inventory = diskprobe.NewWithConfig(diskprobe.Config{PodsDir: in.PodsDir()})
	} else if !errors.Is(err, instance.ErrNone) {
		return nil, err
	}

	if !running {
		return joinDisks(disks, nil, nil, nil), errNodeDown
	}
	h.node.Socket = in.ControlSocket()
	entries, err := h.node.Entries(ctx)
	if err != nil {
		return nil, err
	}

	api, err := coreClient(in)
	if err != nil {
		return nil, err
	}
	pvs, err := api.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes: %w", err)
	}
	rows := joinDisks(disks, entries, pvs.Items, h.identify(ctx, pvs.Items, entries))
	return h.withReplaced(ctx, rows, in), ctx.Err()
}

// identify returns a function for the entry at the path of a manually created PersistentVolume. It inspects all
// paths together, so that any number of volumes on a hung share cost one timeout.
func (h *host) identify(ctx context.Context, pvs []corev1.PersistentVolume, entries []lifecycle.Status) func(path string) diskprobe.Entry {
	var paths []string
	for _, pv := range manualVolumes(pvs, entries) {
		paths = append(paths, pathOf(&pv))
	}
	hung := presence.NewProber(pathTimeout).CheckAll(ctx, paths)
	paths = slices.DeleteFunc(paths, func(path string) bool { return hung[path] != nil })

	found := map[string]diskprobe.Entry{}
	for path := range hung {
		found[path] = diskprobe.Entry{Err: diskprobe.ErrTimeout}
	}
	for i, e := range h.inventory.InspectAll(ctx, paths) {
		found[paths[i]] = e
	}
	return func(path string) diskprobe.Entry { return found[path] }
}

func coreClient(in *instance.Instance) (*typedv1.CoreV1Client, error) {
	config, err := in.AdminConfig()
	if err != nil {
		return nil, err
	}
	return typedv1.NewForConfig(config)
}

// wipeable returns the row of that name, or the reason why it must not be wiped.
func (h *host) wipeable(ctx context.Context, name string) (DiskRow, error) {
	rows, err := h.settledRows(ctx, name)
	if err != nil {
		return DiskRow{}, err
	}
	row, err := findDisk(rows, name)
	if err != nil {
		return DiskRow{}, err
	}
	return row, row.CheckWipe()
}

// settledRows returns all rows. If the claim of the named volume has just been deleted, it first waits until
// the provisioner has acted on that. Meanwhile the volume may be listed as bound, or both in and outside the trash.
func (h *host) settledRows(ctx context.Context, name string) ([]DiskRow, error) {
	const releaseTimeout, pollInterval = 30 * time.Second, 500 * time.Millisecond
	deadline := time.Now().Add(releaseTimeout)
	for {
		rows, err := h.rows(ctx)
		if err != nil {
			return nil, err
		}
		isSettled := !slices.ContainsFunc(rowsNamed(rows, name), func(row DiskRow) bool { return h.isBeingReleased(ctx, row) })
		if isSettled || time.Now().After(deadline) {
			return rows, nil
		}
		if !retry.Sleep(ctx, pollInterval) {
			return nil, ctx.Err()
		}
	}
}

// isBeingReleased reports whether a row's claim is known to be gone, and its volume will soon reach its next state.
func (h *host) isBeingReleased(ctx context.Context, row DiskRow) bool {
	switch row.State {
	case lifecycle.StateBound:
		return h.isClaimGone(ctx, row.Claim)
	case lifecycle.StateReleased:
		return row.Reason == "" // a volume that stays released has a reason
	case lifecycle.StateCleaning:
		return row.Identity.Kind == "" // a directory volume moves to the trash, but a disk may take hours
	default:
		return false
	}
}

func (h *host) isClaimGone(ctx context.Context, claim string) bool {
	in, err := h.open()
	if err != nil {
		return false
	}
	api, err := coreClient(in)
	if err != nil {
		return false
	}
	namespace, name, _ := strings.Cut(claim, "/")
	_, err = api.PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	return apierrors.IsNotFound(err)
}

// confirm prompts the user and then checks again, because the prompt can take arbitrarily long.
func (h *host) confirm(cmd *cobra.Command, name string, shown DiskRow) error {
	if err := prompt(cmd, shown.Status); err != nil {
		return err
	}
	now, err := h.wipeable(cmd.Context(), name)
	if err != nil {
		return err
	}
	if now.Identity != shown.Identity || now.Path != shown.Path {
		return fmt.Errorf("nothing was wiped: %q has changed in the meantime", name)
	}
	return nil
}

// wipeDevice wipes a device that is in no class.
func (h *host) wipeDevice(cmd *cobra.Command, row DiskRow) error {
	wiper := cleaner.New(cleaner.Config{Inventory: h.inventory})
	report, err := wiper.Clean(cmd.Context(), cleaner.Request{
		Path:     row.Device,
		Identity: row.Identity,
		Spec:     cleaner.Spec{Method: cleaner.Discard},
		Progress: func(p cleaner.Progress) { fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), p) },
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%q is wiped: %s\n", row.Device, report.Verified)
	return nil
}
