// Package presence answers one question for the kubelet, for edits and for backups: is the expected data at this path?
//
// Without a record, the bare mount point of a disk that is not mounted would look like a directory whose files were
// deleted. So the node records the disk of a directory whenever a pod or a backup uses it, and [Compare] names the
// difference between that record and what is at the path later. This is what each [State] means to its users:
//
//	state        a container   an edit that starts a pod   a backup or a restore
//	Present      starts        is applied                  proceeds
//	Emptied      starts        is applied                  proceeds; an earlier backup file is kept
//	Moved        starts        is applied                  proceeds; an earlier backup file is kept
//	Unmounted    waits         is held                     fails
//	Covered      waits         is held                     fails
//	Replaced     waits         is held                     a backup fails; a restore fills the new disk
//	Unreachable  waits         is held                     fails
//
// The last four states are reported as a [MissingDiskError]. Pools and offered disks have identities of their own,
// because those also decide what may be erased; see dirpool and diskprobe.
//
//	state.go      the states, and the comparison; pure
//	missing.go    the message and the remedy of each state
//	record.go     the records on disk
//	checker.go    the checks of volumes and of the destinations of backups
//	submounts.go  the disks below a hostPath
//	prober.go     file servers and automount points, which must respond before a path is touched
//
// All types are safe for concurrent use, also by several processes. A probe starts a goroutine, which it abandons if
// the filesystem hangs.
package presence

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A State says what has become of the data at a path.
type State int

const (
	// Present means that the path leads to the same directory.
	Present State = iota
	// Emptied means that the path is on the same filesystem, and has lost all of its files.
	Emptied
	// Moved means that the path leads to another directory of the same filesystem, or to files on another filesystem.
	Moved
	// Unmounted means that the disk of the data is not mounted.
	Unmounted
	// Covered means that an empty disk has been mounted over the directory.
	Covered
	// Replaced means that another disk is mounted in place of the data's disk, and has no files at the path.
	Replaced
	// Unreachable means that the path is on an automount point whose disk does not appear. Such a path cannot be
	// inspected, so only a [Prober] reports this state.
	Unreachable
)

// Seen describes a directory at one time. Any field of an earlier Seen may be zero, if it was not recorded.
type Seen struct {
	// Path has no symlinks.
	Path string
	// Point is the mount point of the directory's filesystem, and Filesystem is from diskprobe.FilesystemName.
	Point, Filesystem string
	// Created is the directory's birth time. An application fills a new directory immediately, so only this shows
	// that the former directory is lost.
	Created time.Time
	HasData bool
}

// Compare returns the state of the data that was seen earlier.
func Compare(was, now Seen) State {
	isSameFilesystem := was.Filesystem == "" || was.Filesystem == now.Filesystem
	switch {
	case IsBare(was.Point, now): // Any files there were most likely written while the disk was missing.
		return Unmounted
	case isSameFilesystem && was.HasData && !now.HasData:
		return Emptied
	case isSameFilesystem && was.Created.Equal(now.Created):
		return Present
	case isSameFilesystem, now.HasData:
		return Moved
	case now.Point == was.Point:
		return Replaced
	case fspath.Within(now.Point, was.Point):
		return Covered
	default: // For example, the symlink that led to the disk dangles.
		return Unmounted
	}
}

// IsBare reports whether a directory is within a former mount point on which nothing is mounted now. It uses only
// the directory's Path and Point, which the mount table provides.
func IsBare(point string, now Seen) bool {
	return fspath.Within(now.Path, point) && !fspath.Within(now.Point, point)
}
