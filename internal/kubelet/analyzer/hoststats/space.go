package hoststats

import (
	"io/fs"

	"golang.org/x/sys/unix"
)

// Space returns the capacity and available bytes, for unprivileged users, of the filesystem that
// holds path.
func Space(path string) (capacity, available int64, err error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	return int64(blocks(&disk)) * disk.Frsize, int64(disk.Bavail) * disk.Frsize, nil //nolint:gosec // no disk has 8 EiB
}

// blocks returns a filesystem's used plus available blocks, as df counts them, so that blocks
// reserved for root do not make it look full.
func blocks(disk *unix.Statfs_t) uint64 {
	return disk.Blocks - min(disk.Bfree, disk.Blocks) + disk.Bavail
}
