package treetar

import (
	"context"

	"golang.org/x/sys/unix"
)

// blockSize is the unit in which most filesystems allocate space.
const blockSize = 4096

// maxLength keeps [Survey.Length] from overflowing. One sparse file may have 8 EiB.
const maxLength = 1 << 60

// A Usage estimates what a copy of a tree occupies.
type Usage struct {
	Space int64 `json:"space,omitempty"` // bytes, in whole blocks
	Files int64 `json:"files,omitempty"` // including directories and special files
}

// Add counts a file with that many bytes of content. A directory counts as one block.
func (u *Usage) Add(bytes int64, isDir bool) {
	if isDir {
		bytes = blockSize
	}
	u.Space += (bytes + blockSize - 1) / blockSize * blockSize
	u.Files++
}

// A Survey describes a tree.
type Survey struct {
	Usage
	// Bytes estimates the content of its regular files, without holes.
	Bytes int64
	// Length is the sum of the sizes of its regular files, with their holes, and once for each hard link. It does
	// not exceed 1 EiB.
	Length int64
	// Subvolumes indicates that it has btrfs subvolumes below its top, which a snapshot would omit.
	Subvolumes bool
	// SharesFiles indicates that one of its files has a hard link outside it.
	SharesFiles bool
	// Mounts are the mount points inside it, relative to its top. Their content is not part of it.
	Mounts []string
	// TooDeep matches [ErrTooDeep] if the tree cannot be copied for that reason. The survey then omits the files
	// that exceed the limits.
	TooDeep error
}

// Measure surveys a tree, which may be in use.
func Measure(ctx context.Context, tree Tree) (Survey, error) {
	var s Survey
	var top *entry
	links := hardLinks{}
	visit := func(e *entry) error {
		if top == nil {
			top = e
		}
		var bytes int64
		if e.kind() == unix.S_IFREG {
			s.Length = min(s.Length+int64(min(e.stat.Size, maxLength)), maxLength)
			// Each hard link counts for its share, so that the file counts once in total.
			allocated := min(e.stat.Size, e.stat.Blocks*512)
			bytes = int64(allocated / uint64(max(e.stat.Nlink, 1)))
		}
		isDir := e.kind() == unix.S_IFDIR
		s.Bytes += bytes
		s.Add(bytes, isDir)
		links.add(e)

		// A subvolume has a device number of its own, but is no mount.
		if isDir && e.stat.Mnt_id == top.stat.Mnt_id && e.inode().device != top.inode().device {
			s.Subvolumes = true
		}
		return nil
	}
	visitMount := func(path string) { s.Mounts = append(s.Mounts, path) }
	skipTooDeep := func(err error) { s.TooDeep = err }
	err := walker{visit: visit, visitMount: visitMount, skipTooDeep: skipTooDeep, inUse: true}.walk(ctx, tree)
	s.SharesFiles = len(links) > 0
	return s, err
}
