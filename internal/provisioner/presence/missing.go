package presence

import (
	"fmt"
	"slices"

	securejoin "github.com/cyphar/filepath-securejoin"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A MissingDiskError is returned for a directory that is not on the disk where it was last seen.
type MissingDiskError struct {
	// Record is the missing disk. For Unreachable, it has only the path and the automount point.
	Record
	// State is Unmounted, Covered, Replaced or Unreachable.
	State State
	// Waits is set if containers wait for the disk. Otherwise they start without their data.
	Waits bool

	now Seen
	// submounts has the mount points of all missing submounts, if only submounts are missing. Record is the first.
	submounts []string
}

// IsPartial reports whether only submounts are missing.
func (e *MissingDiskError) IsPartial() bool { return len(e.submounts) > 0 }

// Spares reports whether a directory inside the volume, without the mounts below it, is on none of the missing disks.
func (e *MissingDiskError) Spares(dir string) bool {
	dir = Target(dir)
	return e.IsPartial() && !slices.ContainsFunc(e.submounts, func(point string) bool { return fspath.Within(dir, point) })
}

// Target is like [fspath.Real], and also follows a symlink whose target is missing, as on a disk that is not mounted.
func Target(path string) string {
	if resolved, err := securejoin.SecureJoin("/", path); err == nil {
		return resolved
	}
	return path
}

// Cause returns the error's message without the remedy.
func (e *MissingDiskError) Cause() string {
	switch {
	case e.State == Unreachable:
		return fmt.Sprintf("the disk of %s does not appear at the automount point %s", e.Path, e.Point)
	case e.State == Covered:
		return fmt.Sprintf("%s is empty, because the disk at %s hides the directory that had its data", e.Path, e.now.Point)
	case e.State == Replaced:
		return fmt.Sprintf("%s is empty, and is not on the disk that had its data (%s, mounted at %s)", e.Path, e.Filesystem, e.Point)
	case e.IsPartial():
		return fmt.Sprintf("a part of %s is missing: no disk is mounted at %s", e.Volume, e.Point)
	default:
		return fmt.Sprintf("the disk of %s is not mounted at %s", e.Path, e.Point)
	}
}

// Remedy says how the directory gets its disk back, or how the owner gives that disk up.
func (e *MissingDiskError) Remedy() shellword.Remedy {
	takeover := TakeoverCommand(e.Dir())
	switch {
	case e.State == Unreachable:
		return "attach the disk; if it is gone for good, remove its automount from /etc/fstab, and stop the automount unit"
	case e.State == Covered:
		return shellword.Remedyf(`unmount that disk; to move the data, stop its applications, and copy it to the disk before you mount that here again; `+
			`or accept the empty directory with %q`, takeover)
	case e.IsPartial():
		return shellword.Remedyf(`mount the disk, or accept the directory as it is with %q`, takeover)
	default:
		return shellword.Remedyf(`mount the disk; if it is lost, mount a new one and use "holdfast restore --claim CLAIM BACKUP" (--application for a hostPath volume); `+
			`or accept the directory as it is with %q`, takeover)
	}
}

// TakeoverCommand returns the command with which the owner accepts a directory as it is.
func TakeoverCommand(dir string) shellword.Line {
	return shellword.Command("holdfast disks takeover", dir)
}

func (e *MissingDiskError) Error() string { return e.Cause() + ": " + string(e.Remedy()) }
