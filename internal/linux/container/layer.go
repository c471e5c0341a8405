package container

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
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

// mountID returns the mount of a path, or of its nearest ancestor that exists. It is 0 if that is unknown.
func mountID(path string) uint64 {
	for {
		file, err := os.OpenFile(path, unix.O_PATH, 0)
		if err == nil {
			id, _ := mounttree.MountID(file) // 0 after an error
			_ = file.Close()
			return id
		}
		parent := filepath.Dir(path)
		if !errors.Is(err, unix.ENOENT) || parent == path {
			return 0
		}
		path = parent
	}
}
