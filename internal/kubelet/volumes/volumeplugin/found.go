package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicdir"
)

// Pods returns the UIDs of the pods that have a directory.
func (h *Host) Pods(ctx context.Context) ([]types.UID, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	names, err := subdirs(h.layout.Pods())
	if err != nil {
		return nil, fmt.Errorf("list pod directories: %w", err)
	}
	uids := make([]types.UID, 0, len(names))
	for _, name := range names {
		uids = append(uids, types.UID(name))
	}
	return uids, nil
}

// Found returns every complete or partial volume on disk, for reconstruction after a restart. It
// lists directories and never stats a mount that may hang.
func (h *Host) Found(ctx context.Context) ([]podvolumes.Found, error) {
	uids, err := h.Pods(ctx)
	if err != nil {
		return nil, err
	}
	var found []podvolumes.Found
	var errs []error
	for _, uid := range uids {
		volumes, err := h.foundOf(uid)
		found = append(found, volumes...)
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return found, fmt.Errorf("list volumes: %w", err)
	}
	return found, nil
}

// foundOf returns a pod's filesystem volumes and block volumes.
func (h *Host) foundOf(uid types.UID) ([]podvolumes.Found, error) {
	volumes, err := h.foundIn(uid, h.layout.Volumes(uid), false)
	devices, deviceErr := h.foundIn(uid, h.layout.VolumeDevices(uid), true)
	return append(volumes, devices...), errors.Join(err, deviceErr)
}

// foundIn returns a pod's volumes below top, which has one subdirectory per volume kind.
func (h *Host) foundIn(uid types.UID, top string, block bool) ([]podvolumes.Found, error) {
	kinds, err := subdirs(top)
	if err != nil {
		return nil, err
	}
	listNames := subdirs
	if block {
		// A block volume is not a directory, but a symlink or a file with a device mounted on it.
		listNames = entries
	}

	var found []podvolumes.Found
	for _, kind := range kinds {
		names, err := listNames(filepath.Join(top, kind))
		if err != nil {
			return found, err
		}
		for _, name := range names {
			id := podvolumes.ID{Kind: podvolumes.Kind(kind), Dir: name, Block: block}
			f := podvolumes.Found{PodUID: uid, ID: id, Path: h.layout.Volume(uid, id), Name: name}
			if id.Kind == podvolumes.Local {
				f.PV = name
			}
			if id.Kind == podvolumes.Local || id.Kind == podvolumes.NFS {
				mark, _ := os.ReadFile(h.layout.Ready(uid, id)) // missing after an interrupted setup
				f.Name, f.ReadOnly = strings.CutSuffix(string(mark), readOnlySuffix)
			}
			f.Complete = f.Name != "" && h.isComplete(uid, id)
			found = append(found, f)
		}
	}
	return found, nil
}

// Mounted reports whether a volume is a mount point in its pod's directory. It does not access the
// mounted filesystem, and an error of the check is no proof that the mount is gone. A raw block volume
// counts as mounted while it leads to the device that SetUp has found.
func (h *Host) Mounted(uid types.UID, id podvolumes.ID) bool {
	if id.Block {
		return h.hasSameDevice(h.layout.Volume(uid, id))
	}
	isMount, err := mounted(h.layout.Volume(uid, id))
	return isMount || err != nil && !errors.Is(err, fs.ErrNotExist)
}

// isComplete reports whether a pod can use a volume without its API objects: a content volume must
// contain published content, and a PersistentVolume must be mounted or linked.
func (h *Host) isComplete(uid types.UID, id podvolumes.ID) bool {
	dir := h.layout.Volume(uid, id)
	if id.Block {
		info, err := os.Stat(dir)
		return err == nil && info.Mode().Type() == fs.ModeDevice
	}
	if id.Kind == podvolumes.NFS {
		isMount, err := inMountTable(dir)
		return err == nil && isMount
	}
	if id.Kind.InMemory() || id.Kind == podvolumes.Local {
		if isMount, err := mounted(dir); err != nil || !isMount {
			return false
		}
	}
	if id.Kind == podvolumes.Local {
		return true
	}
	return id.Kind.HasContent() && atomicdir.Complete(dir)
}

// subdirs returns the names of the directories in dir, or none if dir does not exist.
func subdirs(dir string) ([]string, error) { return list(dir, os.DirEntry.IsDir) }

// entries returns the names of all entries in dir, or none if dir does not exist.
func entries(dir string) ([]string, error) {
	return list(dir, func(os.DirEntry) bool { return true })
}

func list(dir string, include func(os.DirEntry) bool) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var names []string
	for _, entry := range entries {
		if include(entry) {
			names = append(names, entry.Name())
		}
	}
	return names, err
}
