package treetar

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// zfsMagic is the type that statfs reports for OpenZFS, which is not in the kernel's headers.
const zfsMagic = 0x2fc12fc1

// StampsEveryWrite reports whether the timestamps on the filesystem of dir show every change of a file. On
// any other filesystem, [Scan] settles no file.
//
// The difficult case is a write through mmap. These filesystems write-protect a page when they write it
// back, and stamp the file at the next page fault. tmpfs does neither. It would not suffice to read the
// files that are mapped during a scan, because a process can map, change and unmap a file between two
// scans. On NFS and FUSE the timestamps are cached, and depend on a server and its own filesystem.
func StampsEveryWrite(dir string) (bool, error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return false, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	reliable := []uint32{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic}
	return slices.Contains(reliable, uint32(disk.Type)), nil
}
