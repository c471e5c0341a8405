package diskprobe

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
)

// A filesystem that has met an error stays mounted, and each type shows its state differently:
//
//	ext4, Linux 6.15 and later    the option emergency_ro, although the mount stays rw; or shut down
//	ext4, Linux 6.12 to 6.14      shut down, which stable kernels have adopted too
//	ext4, Linux 5.15 and 6.1      only an aborted journal, since their later patch releases
//	other ext4, and btrfs         read-only, as statfs(2) reports
//	xfs                           shut down
//
// An xfs that is shut down fails even stat(2) with EIO. An ext4 serves its directories, and fails only
// when a file or an extended attribute is read. A btrfs that is shut down shows nothing until it is written to,
// but only an ioctl or the loss of a device shuts it down.

// rejectsWrites reports whether the filesystem of m has become read-only after an error, also where statfs(2) does not
// show that. path leads to a directory of m.
func (v *view) rejectsWrites(m *mount, path string) bool {
	options := strings.Split(m.options, ",")
	switch {
	case slices.Contains(options, "emergency_ro"):
		return true
	case m.readOnly:
		return false
	}
	return slices.Contains(options, "ro") || m.fsType == "ext4" && v.journals.isAborted(m.superblock, path)
}

// A journalCheck detects an ext4 whose journal is aborted. The zero value is ready for use.
type journalCheck struct {
	// survived maps a device number to the errors after which its filesystem still accepted writes.
	survived sync.Map
}

// isAborted attempts a write that changes nothing. Since even that could wake the disk, it does so only once after each
// error. path leads to a directory of a writable mount of device.
func (c *journalCheck) isAborted(device uint64, path string) bool {
	dir := filepath.Join("/sys/fs/ext4", strings.ReplaceAll(deviceName(device), "/", "!"))
	count := readLine(filepath.Join(dir, "errors_count"))
	if count == "" || count == "0" {
		return false
	}
	// The count outlasts a mount, and fsck resets it.
	seen := count + " " + readLine(filepath.Join(dir, "last_error_time"))
	if last, _ := c.survived.Load(device); last == seen {
		return false
	}
	err := unix.Removexattr(path, "user.holdfast.absent")
	if errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO) {
		return true
	}
	c.survived.Store(device, seen)
	return false
}

// AcceptsWrites reports false if the directory at path is on a filesystem that is read-only or has failed. It blocks while
// that filesystem hangs.
func (inv *Inventory) AcceptsWrites(path string) bool {
	dir, err := os.Open(path)
	if err != nil {
		return !errors.Is(err, unix.EIO)
	}
	defer dir.Close()
	if isShutDown(path) {
		return false
	}
	id, err := mounttree.MountID(dir)
	if err != nil {
		return true
	}
	table, err := inv.mounts.get()
	if err != nil || table.byID[id] == nil {
		return true // nothing is known to have failed
	}
	m := table.byID[id]
	return !m.readOnly && !inv.lastView.Load().rejectsWrites(m, path)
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
		if v.rejectsWrites(m, m.point) || isShutDown(m.point) {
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
