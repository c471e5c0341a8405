package csi

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// mounted reports whether path, which may be a file, is a mount point. It neither follows symlinks
// nor contacts a file server. If path does not exist, the error matches fs.ErrNotExist.
func mounted(path string) (bool, error) {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &stat)
	if err != nil {
		return false, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	if stat.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT == 0 {
		infos, err := mounttable.Read(mountinfo.SingleEntryFilter(path)) // kernels before 5.8
		return len(infos) > 0, err
	}
	return stat.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, nil
}

// checkNoOtherMount returns an error if what is staged at dir is also mounted outside the kubelet's directories.
// Unstaging would let the cluster detach the disk below that mount.
func checkNoOtherMount(dir string) error {
	if isMount, _ := mounted(dir); !isMount { // After an error, the driver decides.
		return nil
	}
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return err
	}

	// The kubelet's root directory may appear under further paths, so only the ends of paths are compared.
	volumeDir := filepath.Dir(dir)
	end := filepath.Join("/", filepath.Base(filepath.Dir(volumeDir)), filepath.Base(volumeDir), filepath.Base(dir))
	i := slices.IndexFunc(mounts, func(m *mountinfo.Info) bool { return strings.HasSuffix(m.Mountpoint, end) })
	if i < 0 {
		return nil
	}
	staged := mounts[i]
	for _, m := range mounts {
		isSame := m.Major == staged.Major && m.Minor == staged.Minor && m.Root == staged.Root
		isKubelets := slices.ContainsFunc(kubeletDirs, func(part string) bool { return strings.Contains(m.Mountpoint, part) })
		if isSame && !isKubelets {
			return fmt.Errorf("the volume is also mounted on %s: unmount it there, so that the volume can be detached", m.Mountpoint)
		}
	}
	return nil
}

// kubeletDirs are parts of the paths at which the kubelet and its drivers mount volumes.
var kubeletDirs = []string{"/plugins/kubernetes.io/", "/volumes/kubernetes.io~", "/volume-subpaths/"}

// mountPoints returns where a driver has mounted a volume for the staging path dir: at dir, below it
// as Ceph's RBD driver does, or nowhere.
func mountPoints(dir string) ([]string, error) {
	if isMount, _ := mounted(dir); isMount { // After an error, the mount table decides.
		return []string{dir}, nil
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(dir))
	if err != nil {
		return nil, err
	}
	mounts, err := mounttable.Read(mountinfo.PrefixFilter(filepath.Join(parent, filepath.Base(dir))))
	if err != nil {
		return nil, err
	}

	var points []string
	for _, m := range mounts {
		points = append(points, m.Mountpoint)
	}
	return points, nil
}
