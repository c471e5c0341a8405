package diskprobe

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// FilesystemName names the filesystem that contains dir or, if dir does not exist, its nearest
// ancestor. The name is the same after a reboot. Filesystems of a type that has no persistent ID,
// such as tmpfs and NFS, are named by their type alone.
func FilesystemName(dir string) (string, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		return FilesystemName(parent)
	}
	if err != nil {
		return "", err
	}
	defer f.Close()

	var stat unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &stat); err != nil {
		return "", &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	const zfsSuperMagic = 0x2fc12fc1
	fsid := fmt.Sprintf("%08x%08x", uint32(stat.Fsid.Val[0]), uint32(stat.Fsid.Val[1]))
	switch magic := uint32(stat.Type); magic {
	case unix.EXT4_SUPER_MAGIC:
		return "ext4 " + fsid, nil // older kernels do not report its UUID
	case zfsSuperMagic:
		return "zfs " + fsid, nil
	case unix.XFS_SUPER_MAGIC:
		return "xfs " + mountedUUID(f, "xfs"), nil
	case unix.BTRFS_SUPER_MAGIC:
		return "btrfs " + mountedUUID(f, "btrfs"), nil
	default:
		return fmt.Sprintf("type %#x", magic), nil
	}
}
