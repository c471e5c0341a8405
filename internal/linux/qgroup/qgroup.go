// Package qgroup reads what btrfs counts for a subvolume, where quotas are enabled on
// its filesystem (btrfs quota enable): every subvolume has a group of its own then. It
// also makes subvolumes with a limit. Enabling quotas is left to the administrator.
//
// A question takes some tens of microseconds, whatever is in the subvolume. Functions
// may be called by any goroutine.
package qgroup

import (
	"errors"
	"fmt"
)

// ErrNone is returned for a folder that is no subvolume, and where quotas are not
// enabled or the filesystem says that what it has counted is not right.
var ErrNone = errors.New("no quota group")

// A Usage is what the filesystem says of a subvolume.
type Usage struct {
	// Bytes is what can be reached from the subvolume, its own metadata and what it
	// shares with snapshots among them, and what is written and not on the disk yet.
	Bytes uint64
	Limit uint64 // of Bytes; 0: none
}

// Read returns what the subvolume at dir takes. The error is ErrNone if the filesystem
// cannot tell, and fs.ErrNotExist if there is no folder.
func Read(dir string) (Usage, error) {
	used, err := read(dir)
	if err != nil {
		return Usage{}, fmt.Errorf("read the quota group of %s: %w", dir, err)
	}
	return used, nil
}

// Create makes a subvolume at dir that can refer to limit bytes at most. The error is
// ErrNone, and nothing is left at dir, where that is not on btrfs or quotas are not
// enabled. It needs root.
func Create(dir string, limit uint64) error {
	if err := create(dir, limit); err != nil {
		return fmt.Errorf("create the subvolume %s: %w", dir, err)
	}
	return nil
}

// SetLimit bounds the bytes that the subvolume at dir can refer to; 0 lifts the limit.
// It returns when that is on the disk. The error is ErrNone for a folder that is no
// subvolume, and where quotas are not enabled. It needs root.
func SetLimit(dir string, limit uint64) error {
	if err := setLimit(dir, limit); err != nil {
		return fmt.Errorf("limit the quota group of %s: %w", dir, err)
	}
	return nil
}
