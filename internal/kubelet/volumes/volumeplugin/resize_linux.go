package volumeplugin

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// ResizeMemory gives a mounted emptyDir in memory a size in bytes, unless it has that size. It fails if the
// volume's files need more.
func (h *Host) ResizeMemory(uid types.UID, volume string, size int64) error {
	id := podvolumes.ID{Kind: podvolumes.EmptyDir, Dir: volume}
	// The mount table is read in place of the volume, on which the pod may have mounted a filesystem that hangs.
	dir := h.layout.Volume(uid, id)
	dir = filepath.Join(fspath.Real(filepath.Dir(dir)), filepath.Base(dir))
	mounts, err := mounttable.Read(func(m *mountinfo.Info) (skip, stop bool) { return m.Mountpoint != dir, false })
	if err != nil {
		return err
	}

	page := int64(os.Getpagesize())
	options := fmt.Sprintf("size=%dk", (size+page-1)/page*page>>10) // as the kernel prints it
	switch {
	case len(mounts) == 0 || mounts[0].FSType != "tmpfs":
		return errors.New("it is not mounted")
	case hasOption(mounts[0].VFSOptions, options):
		return nil
	case slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Major != mounts[0].Major || m.Minor != mounts[0].Minor }):
		return errors.New("another filesystem is mounted on it")
	}

	// Some kernels reject a remount that omits noswap, and all reject one that adds it.
	if hasOption(mounts[0].VFSOptions, "noswap") {
		options += ",noswap"
	}
	err = unix.Mount("", dir, "", unix.MS_REMOUNT, options)
	switch {
	case errors.Is(err, unix.EINVAL):
		return errors.New("its files need more: delete some, or raise its sizeLimit")
	case err != nil:
		return &fs.PathError{Op: "remount", Path: dir, Err: err}
	}
	return nil
}
