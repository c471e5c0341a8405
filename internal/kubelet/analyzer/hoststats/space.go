package hoststats

import (
	"io/fs"

	"golang.org/x/sys/unix"
)

// Space returns the capacity and available bytes of the filesystem that holds path, as df counts
// them: blocks reserved for root are excluded, so that they do not make it look full.
func Space(path string) (capacity, available int64, err error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	s := statsOf(&disk)
	return int64(*s.UsedBytes + *s.AvailableBytes), int64(*s.AvailableBytes), nil
}
