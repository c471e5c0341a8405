package qgroup

import (
	"fmt"
	"path/filepath"
	"unsafe"
)

const createSnapshot = 0x50009401 // BTRFS_IOC_SNAP_CREATE

// Snapshot creates dir as an atomic, writable copy of the subvolume source, without its limit and
// without the subvolumes below it. The error matches ErrNone if source is not a subvolume.
func Snapshot(source, dir string) error {
	subvolume, err := openSubvolume(source)
	if err != nil {
		return fmt.Errorf("snapshot %s: %w", source, err)
	}
	defer subvolume.Close()
	parent, err := openDir(filepath.Dir(dir))
	if err != nil {
		return fmt.Errorf("snapshot %s: %w", source, err)
	}
	defer parent.Close()

	args := struct { // struct btrfs_ioctl_vol_args
		source int64
		name   [4088]byte
	}{source: int64(subvolume.Fd())}
	copy(args.name[:len(args.name)-1], filepath.Base(dir))
	if err := ioctl(parent, createSnapshot, unsafe.Pointer(&args)); err != nil {
		return fmt.Errorf("snapshot %s: %w", source, err)
	}
	return nil
}
