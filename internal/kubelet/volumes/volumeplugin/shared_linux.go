package volumeplugin

import (
	"cmp"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// ensureShared makes dir a shared mount unless dir is within a shared mount already. The runtime
// requires that for mount propagation. systemd shares all mounts; other init systems do not. Upstream
// shares the kubelet's whole directory instead.
func ensureShared(dir string) error {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return err
	}

	nearest := cmp.Or(mounttable.NewTable(mounts).At(dir), &mountinfo.Info{})
	if strings.Contains(nearest.Optional, "shared:") {
		return nil
	}
	if nearest.Mountpoint != dir {
		err = unix.Mount(dir, dir, "", unix.MS_BIND, "")
	}
	if err == nil {
		err = unix.Mount("", dir, "", unix.MS_SHARED, "")
	}
	if err != nil {
		return &fs.PathError{Op: "share", Path: dir, Err: err}
	}
	return nil
}
