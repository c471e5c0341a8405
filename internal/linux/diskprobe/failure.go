package diskprobe

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A filesystem that has met an error stays mounted, and each type shows its state differently:
//
//	ext4, Linux 6.15 and later    the option emergency_ro, although the mount stays rw; or shut down
//	ext4, Linux 6.12 to 6.14      shut down, which stable kernels have adopted too
//	ext4 before that, and btrfs   read-only, as statfs(2) reports
//	xfs                           shut down
//
// An xfs that is shut down fails even stat(2) with EIO. An ext4 serves its directories, and fails only
// when a file or an extended attribute is read. A btrfs that is shut down shows nothing until it is written to,
// but only an ioctl or the loss of a device shuts it down.

// isEmergencyReadOnly reports whether a filesystem with the given superblock options rejects writes after an error.
func isEmergencyReadOnly(options string) bool {
	return slices.Contains(strings.Split(options, ","), "emergency_ro")
}

// checkNotShutDown returns an error that matches EIO if the filesystem at path is an ext4 that is shut down.
func checkNotShutDown(path string, stat *unix.Statfs_t) error {
	if uint32(stat.Type) != unix.EXT4_SUPER_MAGIC {
		return nil
	}
	if _, err := unix.Getxattr(path, "user.holdfast", nil); errors.Is(err, unix.EIO) {
		return fmt.Errorf("its filesystem is shut down: %w", err)
	}
	return nil
}

// hasFailedFilesystem reports whether a pod has the filesystem of a device mounted, and that has failed.
func (v *view) hasFailedFilesystem(device uint64) bool {
	for _, m := range v.podMounts()[device] {
		isForcedReadOnly := !m.readOnly && slices.Contains(strings.Split(m.options, ","), "ro")
		if isForcedReadOnly || isEmergencyReadOnly(m.options) || isShutDown(m.point) {
			return true
		}
	}
	return false
}

func isShutDown(path string) bool {
	var stat unix.Stat_t
	if err := unix.Lstat(path, &stat); err != nil {
		return errors.Is(err, unix.EIO)
	}
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && checkNotShutDown(path, &fs) != nil
}

// podMountsByDevice returns the mounts of whole filesystems that a kubelet has made for pods.
func (v *view) podMountsByDevice() map[uint64][]*mount {
	table, err := v.mounts()
	if err != nil {
		return nil // nothing is known to have failed
	}
	found := map[uint64][]*mount{}
	for _, m := range table.all {
		if m.root == "/" && m.forPod() {
			found[m.device()] = append(found[m.device()], m)
		}
	}
	return found
}
