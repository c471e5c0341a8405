package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/mount-utils"
	utilexec "k8s.io/utils/exec"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// mountDisk mounts the filesystem on a local PersistentVolume's device at upstream's global mount
// point, once for all pods, and returns the mount point. A blank device is formatted first. The
// caller holds the PersistentVolume's lock.
func (h *Host) mountDisk(ctx context.Context, v *podvolumes.Volume) (string, error) {
	dev, err := blockdev.Open(v.HostPath)
	if err != nil {
		return "", err
	}
	defer func() { _ = dev.Close() }() // read-only use; Wipe opens its own descriptor
	target := h.layout.Disk(v.Dir)
	// Check whether the device is mounted already. The pod's own mount suffices if another process has
	// unmounted the global mount.
	for _, point := range []string{target, h.layout.Volume(v.PodUID, v.ID)} {
		mountInfo, err := topMountOn(point)
		switch {
		case err != nil:
			return "", err
		case mountInfo == nil: // nothing is mounted here
		case isMountOf(mountInfo, dev):
			return point, h.formatMark(v.Dir).Remove()
		default:
			return "", fmt.Errorf("%s is mounted on %s instead of %s: unmount it", mountInfo.Source, point, dev.Path)
		}
	}

	defer h.locks.lock(deviceKey(dev.Number))()
	users, err := h.rawUsers(dev.Number)
	switch {
	case err != nil:
		return "", err
	case len(users) > 0:
		return "", fmt.Errorf("%s is in use as a raw device by the pod with UID %s: cannot mount its filesystem", dev.Path, users[0].pod)
	}

	if err := dev.Busy(); err != nil {
		return "", err
	}
	content, err := dev.Scan()
	if err != nil {
		return "", err
	}

	interrupted, err := h.formatMark(v.Dir).Covers(dev)
	if err != nil {
		return "", err
	}
	readOnly := v.ReadOnly || dev.ReadOnly || slices.Contains(v.MountOptions, "ro")
	plan, err := planDisk(content, disk{fsType: v.FSType, readOnly: readOnly, interrupted: interrupted})
	if err != nil {
		return "", fmt.Errorf("%s %w", dev.Path, err)
	}
	if plan.format {
		if err := canFormat(plan.fsType); err != nil {
			return "", fmt.Errorf("%s is blank: %w", dev.Path, err)
		}
		if err := h.formatMark(v.Dir).Write(dev); err != nil {
			return "", err
		}
		if plan.wipe {
			// The marker proves that the device was blank before, so its content is only what
			// Holdfast's own interrupted mkfs wrote.
			if err := dev.Wipe(); err != nil {
				return "", err
			}
		}
		h.log.Info("formatting blank device", "volume", v.Dir, "path", dev.Path, "bytes", dev.Size)
	}

	if err := makeDir(target); err != nil {
		return "", err
	}
	options := slices.Clone(v.MountOptions)
	// Other nodes may have mounted a ReadOnlyMany disk. A writable mount would check and modify its filesystem.
	if dev.ReadOnly || v.ReadOnly && v.PV != nil && podvolumes.IsForReaders(v.PV) {
		options = append(options, "ro")
	}
	if err := h.formatAndMount(ctx, dev.Path, target, plan, options); err != nil {
		return "", errors.Join(err, os.Remove(target))
	}
	return target, h.formatMark(v.Dir).Remove()
}

// isMountOf reports whether m is a mount of the filesystem on dev.
func isMountOf(m *mountinfo.Info, dev *blockdev.Device) bool {
	return m.Source == dev.Path || unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == dev.Number
}

// A disk contains the inputs of planDisk other than the device's content.
type disk struct {
	fsType      string // from the PersistentVolume; empty means any
	readOnly    bool   // the device must not be written
	interrupted bool   // an earlier attempt found the device blank and began to format it
}

// A diskPlan says how to prepare a device.
type diskPlan struct {
	fsType string // for mkfs and mount
	format bool
	wipe   bool // wipe first, because an earlier format was interrupted
}

const defaultFSType = "ext4" // as upstream

// planDisk decides how to prepare a device. It never overwrites data, except the remains of
// Holdfast's own interrupted format.
func planDisk(content blockdev.Content, d disk) (diskPlan, error) {
	have := content.Filesystem()
	// The signature of an unfinished mkfs is not data.
	hasOtherData := len(content.Names) > 0 && !content.Unfinished
	switch {
	case strings.Trim(d.fsType, "abcdefghijklmnopqrstuvwxyz0123456789_-") != "":
		return diskPlan{}, fmt.Errorf("cannot have the filesystem %q: spec.local.fsType is not a valid filesystem type", d.fsType)
	case have != "" && (d.fsType == "" || d.fsType == have):
		return diskPlan{fsType: have}, nil
	case have != "" || hasOtherData:
		want := "a blank device or a filesystem is required"
		if d.fsType != "" {
			want = fmt.Sprintf("spec.local.fsType is %s", d.fsType)
		}
		return diskPlan{}, fmt.Errorf("contains %s, but %s: leaving it untouched; to discard its data, erase it with blkdiscard --zeroout, or zero its first and last MiB", content, want)
	case !content.Blank() && !d.interrupted:
		return diskPlan{}, fmt.Errorf("contains %s, but only a blank device is formatted: leaving it untouched; to discard its data, erase it with blkdiscard --zeroout, or zero its first and last MiB", content)
	case d.readOnly:
		return diskPlan{}, fmt.Errorf("has no filesystem and is read-only, so it cannot be formatted")
	}

	plan := diskPlan{fsType: d.fsType, format: true, wipe: !content.Blank()}
	if plan.fsType == "" {
		plan.fsType = defaultFSType
	}
	return plan, nil
}

// canFormat returns an error if the host has no mkfs for fsType.
func canFormat(fsType string) error {
	mkfs := "mkfs." + fsType
	if _, err := exec.LookPath(mkfs); err != nil {
		return fmt.Errorf("cannot run %s to format it: install it, or choose another filesystem in spec.local.fsType, such as %s: %w", mkfs, defaultFSType, err)
	}
	return nil
}

// formatAndMount checks or creates the filesystem, and mounts it.
func (h *Host) formatAndMount(ctx context.Context, device, target string, plan diskPlan, options []string) error {
	run := utilexec.New()
	safe := mount.NewSafeFormatAndMount(h.mounter, commands{run, func(name string, args ...string) utilexec.Cmd {
		// mount-utils formats whenever blkid finds nothing, which includes a corrupt or temporarily
		// unreadable superblock. Only the plan may decide to format.
		if strings.HasPrefix(name, "mkfs.") && !plan.format {
			name = "false"
			args = nil
		}
		return run.CommandContext(ctx, name, args...)
	}})
	err := safe.FormatAndMount(device, target, plan.fsType, options)
	if err == nil {
		return nil
	}

	var mountErr mount.MountError
	errors.As(err, &mountErr)
	err = errors.New(oneLine(err.Error()))
	switch {
	case mountErr.Type == mount.FormatFailed && !plan.format:
		return fmt.Errorf("the %s on %s is damaged and blkid does not recognize it: repair it with %s", plan.fsType, device, repairCommand(plan.fsType, device))
	case mountErr.Type == mount.HasFilesystemErrors:
		return fmt.Errorf("the %s on %s is damaged, and the automatic check could not fix it: repair it with %s (%w)", plan.fsType, device, repairCommand(plan.fsType, device), err)
	case plan.format:
		return fmt.Errorf("create a filesystem of type %s on %s and mount it: %w", plan.fsType, device, err)
	}
	return fmt.Errorf("mount the %s on %s (if it is damaged, repair it with %s): %w", plan.fsType, device, repairCommand(plan.fsType, device), err)
}

// oneLine flattens a command's output for an event, dropping the command line that mount-utils
// prepends.
func oneLine(text string) string {
	if _, output, ok := strings.Cut(text, "\nOutput: "); ok {
		text = output
	}
	return strings.Join(strings.Fields(text), " ")
}

// repairCommand returns the command with which the operator can repair a filesystem.
func repairCommand(fsType, device string) shellword.Line {
	switch fsType {
	case "xfs":
		return shellword.Command("xfs_repair", device)
	case "btrfs":
		return shellword.Command("btrfs check", device)
	}
	return shellword.Command("", "fsck."+fsType, device)
}

// commands lets a function intercept the commands that mount-utils runs.
type commands struct {
	utilexec.Interface
	command func(name string, args ...string) utilexec.Cmd
}

// Command returns a command whose output is not translated, because its callers parse that output.
func (c commands) Command(name string, args ...string) utilexec.Cmd {
	cmd := c.command(name, args...)
	cmd.SetEnv(append(os.Environ(), "LC_ALL=C"))
	return cmd
}

// releaseDisk removes a local PersistentVolume's global mount, if there is one and no pod uses it.
func (h *Host) releaseDisk(ctx context.Context, pv string) error {
	defer h.locks.lock(volumeKey(pv))()
	target := h.layout.Disk(pv)
	isMount, err := mounted(target)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && isMount {
		shared, err := h.usedByPods(target)
		if err != nil || shared {
			return err
		}
	}
	// Mounts that a pod created in its volume have propagated to this mount too.
	if err := h.retryAfterDetach(ctx, target, func() error { return unmount(target) }); err != nil {
		return err
	}
	return removeEmpty(target)
}

// topMountOn returns the topmost mount on path, or nil if there is none.
func topMountOn(path string) (*mountinfo.Info, error) {
	isMount, err := mounted(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && !isMount {
		return nil, nil
	}
	if err != nil && !stale(err) {
		return nil, err
	}
	infos, err := mounttable.Read(nil)
	if err != nil {
		return nil, err
	}
	for _, info := range slices.Backward(infos) { // the last entry is on top
		if info.Mountpoint == path {
			return info, nil
		}
	}
	return nil, fmt.Errorf("%s is mounted but missing from the mount table", path)
}

func (h *Host) formatMark(pv string) blockdev.FormatMark {
	return localvolume.FormatMark(string(h.layout), pv)
}

// volumeKey returns the lock key of a PersistentVolume. A caller that also locks a deviceKey locks
// the volumeKey first.
func volumeKey(pv string) string { return "volume " + pv }

// deviceKey returns the lock key of a device's whole disk, which its partitions share.
func deviceKey(number uint64) string { return fmt.Sprint("device ", blockdev.Whole(number)) }

// A rawUser is a pod that uses a device as a raw block volume.
type rawUser struct {
	pod    types.UID
	number uint64 // the device number
}

// rawUsers returns the pods that use the device, or an overlapping one, as a raw block volume.
func (h *Host) rawUsers(number uint64) ([]rawUser, error) {
	pods, err := subdirs(h.layout.Pods())
	if err != nil {
		return nil, err
	}
	var users []rawUser
	for _, pod := range pods {
		blocks, err := h.foundIn(types.UID(pod), h.layout.VolumeDevices(types.UID(pod)), true)
		if err != nil {
			return nil, fmt.Errorf("find raw users of the device: %w", err)
		}
		for _, block := range blocks {
			var stat unix.Stat_t
			err := unix.Stat(block.Path, &stat)
			if errors.Is(err, unix.ENOENT) {
				continue // the device has disappeared, and its number with it
			}
			if err != nil {
				return nil, &fs.PathError{Op: "stat", Path: block.Path, Err: err}
			}
			if stat.Mode&unix.S_IFMT == unix.S_IFBLK && blockdev.Overlap(stat.Rdev, number) {
				users = append(users, rawUser{block.PodUID, stat.Rdev})
			}
		}
	}
	return users, nil
}
