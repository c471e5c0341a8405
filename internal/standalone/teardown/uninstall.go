package teardown

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/linux/shutdownunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/upgrade"
)

// Uninstall removes everything that a node created on this host. Call Down first. It returns the
// paths that it retained, and notes on what else was left and why.
func Uninstall(ctx context.Context, in *instance.Instance, step func(string)) (retained, notes []string, err error) {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, nil, err
	}

	if external := last.ContainerRuntimeEndpoint; external != "" && isListening(ctx, external) {
		step("removing pods from " + external)
		if err := kubelet.RemoveAll(ctx, external); err != nil {
			return nil, nil, err
		}
	}

	step("removing network, mounts and cgroups")
	if err := stopServices(ctx, in); err != nil {
		return nil, nil, err
	}
	if err := removeSlices(ctx, in, last); err != nil {
		return nil, nil, err
	}
	host := runtimehost.New(nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), step))
	notes, err = host.Remove(ctx)
	if err != nil {
		return nil, notes, err
	}
	if err := shutdownunit.Remove(ctx, in.ShutdownUnit()); err != nil {
		notes = append(notes, "a unit remains until the next reboot: "+err.Error())
	}
	if err := kubelet.RemoveLogindOverride(in.ID); err != nil {
		return nil, notes, fmt.Errorf("remove the logind configuration: %w", err)
	}

	// The snapshots are listed now, because the settings that name their directory are removed next.
	notes = append(notes, nodesnapshot.Notes(in)...)
	step("removing ephemeral volumes, store, credentials and logs")
	if last.ManifestDir != "" && last.ManifestDir != in.ManifestDir() {
		retained = append(retained, last.ManifestDir)
	}
	if err := removeTrees(in); err != nil {
		return nil, notes, fmt.Errorf("remove the node's state: %w", err)
	}
	notes = append(notes, releaseVolumes(ctx, in, last)...)

	if err := upgrade.DefaultState.Remove(in); err != nil {
		return nil, notes, err
	}
	if err := instance.DefaultRegistry.Remove(in); err != nil {
		return nil, notes, err
	}

	// Remove the identity last, so that an interrupted uninstall can be repeated.
	for _, file := range instance.UninstalledFiles() {
		if err := os.Remove(in.Path(file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, notes, fmt.Errorf("remove the node's state: %w", err)
		}
	}
	remaining, err := removeEmptyDirs(in.Root)
	if records := in.DiskRecordsDir(); slices.Contains(remaining, records) {
		notes = append(notes, "no disk was wiped; "+records+" tells the next node which disks contain data")
	}
	if secrets := in.Path(instance.KeptSecrets); slices.Contains(remaining, secrets) {
		notes = append(notes, secrets+" has the passwords and keys that the kept data may need; the next node gets them")
	}
	return append(retained, remaining...), notes, err
}

// removeTrees removes the directories with the node's state, and the earlier versions of that state that
// restores have moved aside. Both contain keys and Secrets.
func removeTrees(in *instance.Instance) error {
	replaced, err := in.ReplacedDirs()
	if err != nil {
		return err
	}
	for _, dir := range replaced {
		for _, name := range instance.ReplacedState() {
			if err := filetree.Remove(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
	}

	for _, dir := range instance.UninstalledTrees() {
		if err := mounttree.Remove(in.Path(dir)); err != nil {
			return err
		}
	}
	return nil
}

// removeSlices removes the cgroups that pods have on an external runtime with the systemd driver.
func removeSlices(ctx context.Context, in *instance.Instance, last nodeconfig.Config) error {
	if last.ContainerRuntimeEndpoint == "" {
		return nil
	}
	cgroups, err := podcgroup.New(podcgroup.Config{
		Parent: in.CgroupParent(),
		Driver: func(context.Context) (podcgroup.Driver, error) { return podcgroup.Driver{Systemd: true}, nil },
	})
	if err != nil {
		return err
	}
	return cgroups.RemoveAll(ctx)
}

// removeEmptyDirs removes the empty directories in root, and root itself if it is then empty. It returns
// the paths of the remaining entries.
func removeEmptyDirs(root string) ([]string, error) {
	entries, err := os.ReadDir(root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var remaining []string
	for _, e := range entries {
		path := filepath.Join(root, e.Name())
		if e.IsDir() {
			if err := os.Remove(path); err == nil {
				continue // The directory was empty.
			}
		}
		remaining = append(remaining, path)
	}
	_ = os.Remove(root) // This fails, as it should, if anything remains.
	return remaining, nil
}

// releaseVolumes empties the trash of the node's pools, frees them for the next node, and returns
// notes on the data that is retained.
func releaseVolumes(ctx context.Context, in *instance.Instance, last nodeconfig.Config) (notes []string) {
	gate := last.Gate(in)
	notes = gate.Release(ctx)
	for _, pool := range gate.PoolsWithData() {
		notes = append(notes, "the data of the directory volumes in "+pool+" is kept, and the next node gives it to claims of the same name; remove it manually if it is no longer needed")
		notes = append(notes, mountNotes(pool)...)
	}
	return notes
}

// mountNotes warns of each mount below a directory that the owner may remove. A privileged pod can leave such a mount in its claim.
func mountNotes(dir string) (notes []string) {
	mounts, _ := mounttable.Read(mountinfo.PrefixFilter(dir)) // The notes are only advice.
	for _, m := range mounts {
		note := m.Mountpoint + " is a mount point: unmount it before you remove " + dir + ", or its files are deleted too"
		if m.Mountpoint != dir && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	return notes
}
