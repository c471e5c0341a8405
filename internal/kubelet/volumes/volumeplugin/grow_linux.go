package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"
	utilexec "k8s.io/utils/exec"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// Grow expands the mounted filesystem of a local PersistentVolume to fill its device. If the device
// or a directory's filesystem is smaller than v.GrowTo, the error matches podvolumes.ErrCannotGrow.
// As upstream, directories and raw block volumes need no expansion.
func (h *Host) Grow(ctx context.Context, v *podvolumes.Volume) error {
	if v.Kind != podvolumes.Local {
		return fmt.Errorf("a volume of kind %s: %w", v.Kind, podvolumes.ErrCannotGrow)
	}
	defer h.locks.lock(volumeKey(v.Dir))()
	dev, err := blockdev.Open(v.HostPath)
	if errors.Is(err, blockdev.ErrNoDevice) && !v.Block {
		return checkFits(v.HostPath, v.GrowTo)
	}
	if err != nil {
		return err
	}
	defer func() { _ = dev.Close() }() // read-only use
	if dev.Size < v.GrowTo {
		return fmt.Errorf("%s has %d bytes, but %d are required: %w", dev.Path, dev.Size, v.GrowTo, podvolumes.ErrCannotGrow)
	}

	if v.Block {
		return nil
	}
	// Resize through the mount that all pods share or, if it is missing, through the pod's own mount.
	for _, point := range []string{h.layout.Disk(v.Dir), h.layout.Volume(v.PodUID, v.ID)} {
		mountInfo, err := topMountOn(point)
		switch {
		case err != nil:
			return err
		case mountInfo == nil:
			continue
		case !isMountOf(mountInfo, dev):
			return fmt.Errorf("%s is mounted on %s instead of %s: unmount it", mountInfo.Source, point, dev.Path)
		case hasOption(mountInfo.VFSOptions, "ro"):
			return fmt.Errorf("the filesystem on %s is mounted read-only and cannot grow", dev.Path)
		}
		run := utilexec.New()
		cancellable := func(name string, args ...string) utilexec.Cmd { return run.CommandContext(ctx, name, args...) }
		resizer := mount.NewResizeFs(commands{run, cancellable})
		done, err := resizer.Resize(dev.Path, point)
		if err != nil {
			return fmt.Errorf("grow the filesystem on %s: %s", dev.Path, explainResizeError(err.Error()))
		}
		if !done {
			return fmt.Errorf("blkid finds no filesystem on %s, which is mounted", dev.Path)
		}
		return nil
	}
	return fmt.Errorf("the filesystem on %s is not mounted", dev.Path)
}

// checkFits returns an error if the filesystem of dir is smaller than size.
func checkFits(dir string, size int64) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	if capacity := int64(disk.Blocks * uint64(disk.Bsize)); capacity > 0 && capacity < size { // some filesystems report no size
		return fmt.Errorf("the filesystem of %s has %d bytes, but %d are required: %w", dir, capacity, size, podvolumes.ErrCannotGrow)
	}
	return nil
}

// explainResizeError returns a resize tool's output on one line. It names the missing capability,
// which resize2fs does not.
func explainResizeError(output string) string {
	output = oneLine(output)
	if strings.Contains(output, "Permission denied to resize filesystem") {
		return "online resize requires CAP_SYS_RESOURCE, which this node lacks; stop the volume's pods and run resize2fs manually: " + output
	}
	return output
}
