package volumeplugin

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// setUpEmptyDir creates an emptyDir on disk, tmpfs or hugetlbfs. Once the ready marker exists (see
// [podvolumes.Layout.Ready]), the pod controls the permissions. After a reboot a memory-backed volume
// has its marker but no mount, and starts empty again, as upstream.
func (h *Host) setUpEmptyDir(ctx context.Context, dir string, v *podvolumes.Volume) error {
	ready := h.layout.Ready(v.PodUID, v.ID)
	isMount, err := mounted(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	inMemory := v.Medium == v1.StorageMediumMemory
	onDisk := !inMemory && v.PageSize == 0
	present := err == nil && (isMount || onDisk)
	if present && exists(ready) {
		return nil
	}
	if err := makeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	mode := fs.FileMode(0o777)
	if inMemory {
		mode |= fs.ModeSticky // the kernel's default for tmpfs, which upstream preserves
	}
	if !isMount {
		if err := mountMemory(dir, v); err != nil {
			return err
		}
	}
	if onDisk {
		h.assignProject(dir, v)
	}

	if v.Mode != nil {
		mode = fileMode(uint32(*v.Mode))
	}
	if err := os.Chmod(dir, mode); err != nil {
		return err
	}
	if v.FSGroup != nil {
		if err := h.setGroup(ctx, dir, v); err != nil {
			return err
		}
	}
	return writeMarker(ready, "")
}

// mountMemory mounts the tmpfs or hugetlbfs of an emptyDir that is not on disk.
func mountMemory(dir string, v *podvolumes.Volume) error {
	switch {
	case v.PageSize > 0:
		return mountHugePages(dir, v.PageSize, v.SizeLimit)
	case v.Medium == v1.StorageMediumMemory:
		return mountTmpfs(dir, v.SizeLimit, 0o1777)
	}
	return nil
}

// fileMode converts chmod(2) permission bits to an fs.FileMode.
func fileMode(bits uint32) fs.FileMode {
	mode := fs.FileMode(bits & 0o777)
	for bit, flag := range map[uint32]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky} {
		if bits&bit != 0 {
			mode |= flag
		}
	}
	return mode
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// writeMarker writes a marker file without syncing it. After a power failure the marker may be missing or
// empty, and the volume is set up again.
func writeMarker(path, text string) error {
	if err := makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	return atomicfile.WriteUnsynced(path, []byte(text), 0o640)
}
