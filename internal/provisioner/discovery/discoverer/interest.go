package discoverer

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
)

// An Interest says which changes of the host can concern a volume. Every pod that starts changes the mount table,
// and nearly none of those changes do. No offer or wipe depends on it: both read the kernel's tables again.
type Interest struct {
	// Dirs are the discovery directories, sorted. They need not exist.
	Dirs []string
	// AnyDevice is set if a block device is a volume, or may become one. Any other device may then be a part of
	// it, a user of it or a second path to it.
	AnyDevice bool
	// Devices are the numbers of the block devices beneath the volumes that are mount points, sorted.
	Devices []uint64
}

// interestOf returns the Interest that follows from a scan.
func interestOf(scan *volumecache.Scan) Interest {
	in := Interest{AnyDevice: len(scan.Failed) > 0}
	for _, class := range scan.Settings.StorageClassMap {
		in.Dirs = append(in.Dirs, class.MountDir)
		if class.DeviceSelector != nil {
			in.AnyDevice = true
		}
	}

	for _, e := range scan.Entries {
		mayBeDevice := e.Err != nil && !errors.Is(e.Err, diskprobe.ErrNotMountPoint) // such as a dangling link
		if e.Kind == diskprobe.Block || mayBeDevice {
			in.AnyDevice = true
		}
		if e.Identity.Device != 0 {
			in.Devices = append(in.Devices, e.Identity.Device, e.Identity.Disk)
			in.Devices = append(in.Devices, e.Hardware.Lower...)
		}
	}
	slices.Sort(in.Dirs)
	slices.Sort(in.Devices)
	in.Devices = slices.Compact(in.Devices)
	return in
}

func (in Interest) equal(other Interest) bool {
	return in.AnyDevice == other.AnyDevice && slices.Equal(in.Dirs, other.Dirs) && slices.Equal(in.Devices, other.Devices)
}

// concernsUevent reports whether a uevent, of the kernel or of udev, may concern a volume.
func (in Interest) concernsUevent(uevent []byte) bool {
	if ueventValue(uevent, "SUBSYSTEM") != "block" {
		return false
	}
	major, errMajor := strconv.ParseUint(ueventValue(uevent, "MAJOR"), 10, 32)
	minor, errMinor := strconv.ParseUint(ueventValue(uevent, "MINOR"), 10, 32)
	if in.AnyDevice || errMajor != nil || errMinor != nil {
		return true
	}
	return slices.Contains(in.Devices, unix.Mkdev(uint32(major), uint32(minor)))
}

func ueventValue(uevent []byte, key string) string {
	_, rest, _ := bytes.Cut(uevent, []byte("\x00"+key+"="))
	value, _, _ := bytes.Cut(rest, []byte{0})
	return string(value)
}

// withResolvedDirs adds the paths at which the mount table has the directories that are behind symlinks.
func (in Interest) withResolvedDirs() Interest {
	dirs := slices.Clone(in.Dirs)
	for _, dir := range in.Dirs {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil && resolved != dir {
			dirs = append(dirs, resolved)
		}
	}
	in.Dirs = dirs
	return in
}

// mountsOfConcern returns the mounts that may concern a volume: those above or in a discovery directory, all other
// mounts of the filesystems in there, and the mounts of devices if any device matters.
func (in Interest) mountsOfConcern(table []*mountinfo.Info) (mounts []mountinfo.Info) {
	isInside := func(m *mountinfo.Info) bool {
		return slices.ContainsFunc(in.Dirs, func(dir string) bool { return fspath.Below(m.Mountpoint, dir) })
	}
	isAbove := func(m *mountinfo.Info) bool {
		return slices.ContainsFunc(in.Dirs, func(dir string) bool { return fspath.Within(dir, m.Mountpoint) })
	}
	type filesystem struct{ major, minor int }
	hasVolume := map[filesystem]bool{}
	for _, m := range table {
		if isInside(m) {
			hasVolume[filesystem{m.Major, m.Minor}] = true
		}
	}

	for _, m := range table {
		// btrfs has a number that belongs to no device. A raw block volume is a bind mount of a file in /dev.
		usesDevice := m.Major != 0 || strings.HasPrefix(m.Source, "/dev/") || m.FSType == "devtmpfs"
		if hasVolume[filesystem{m.Major, m.Minor}] || isAbove(m) || in.AnyDevice && usesDevice {
			mounts = append(mounts, *m)
		}
	}
	return mounts
}
