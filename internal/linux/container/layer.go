package container

import (
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// IsDisposable reports whether an absolute path is erased when the container is removed, because it is
// on no volume. The path need not exist. The result is false outside an application container.
func IsDisposable(path string) bool {
	return Detect() == Application && isSameMount(path, "/")
}

// isSameMount compares mounts and not devices, because a volume may share its filesystem with the container.
func isSameMount(a, b string) bool {
	first := mountID(a)
	return first != 0 && first == mountID(b)
}

// mountID returns the mount of a path, or of its nearest ancestor that exists. It is 0 before Linux 5.8.
func mountID(path string) uint64 {
	for {
		var stat unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_MNT_ID, &stat)
		if err == nil {
			return stat.Mnt_id
		}
		parent := filepath.Dir(path)
		if !errors.Is(err, unix.ENOENT) || parent == path {
			return 0
		}
		path = parent
	}
}
