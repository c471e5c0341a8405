// Package qgroup reads the usage of btrfs subvolumes from their quota groups, and creates
// subvolumes with a limit. Every subvolume has a quota group once the administrator has run "btrfs
// quota enable"; this package never enables quotas.
//
// A read takes some tens of microseconds regardless of the content. All functions are safe for
// concurrent use.
package qgroup

import (
	"errors"
	"fmt"
)

// ErrNone is returned when a directory is not a subvolume, quotas are disabled, or the filesystem
// marks its accounting as inconsistent.
var ErrNone = errors.New("no quota group")

// Usage is the usage of a subvolume.
type Usage struct {
	// Bytes is the data and metadata that the subvolume references, including extents shared with
	// snapshots, plus writes not yet flushed to disk.
	Bytes uint64
	Limit uint64 // in bytes; 0 means unlimited
}

// Read returns the usage of the subvolume at dir. The error is ErrNone if it is not available, and
// fs.ErrNotExist if dir does not exist.
func Read(dir string) (Usage, error) {
	used, err := read(dir)
	if err != nil {
		return Usage{}, fmt.Errorf("read the quota group of %s: %w", dir, err)
	}
	return used, nil
}

// Create creates a subvolume at dir that can reference at most limit bytes. If dir is not on btrfs
// or quotas are disabled, it creates nothing and returns ErrNone. It requires root.
func Create(dir string, limit uint64) error {
	if err := create(dir, limit); err != nil {
		return fmt.Errorf("create the subvolume %s: %w", dir, err)
	}
	return nil
}

// SetLimit limits the bytes that the subvolume at dir can reference; 0 removes the limit. It
// returns once the change is on disk. The error is ErrNone if dir is not a subvolume or quotas are
// disabled. It requires root.
func SetLimit(dir string, limit uint64) error {
	if err := setLimit(dir, limit); err != nil {
		return fmt.Errorf("limit the quota group of %s: %w", dir, err)
	}
	return nil
}
