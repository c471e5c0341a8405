package csi

import (
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// users tracks which pods use each filesystem volume, so that only the last pod unstages the volume. It
// is an index of the pods' [record] files. The records are read once, on first use, since otherwise every
// teardown would reread hundreds of them. Block volumes are tracked by their symlinks instead.
type users struct {
	mu sync.Mutex // guards the fields below; locked while records are read

	read       bool              // the records have been read
	volumes    map[string]volume // by the directory of a pod's volume
	unreadable []string          // directories whose record cannot be read
}

// add indexes a pod's volume, before its record is written.
func (u *users) add(dir string, v volume) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.volumes[dir] = v
}

// remove drops a pod's volume, after its record is removed.
func (u *users) remove(dir string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.volumes, dir)
	u.unreadable = slices.DeleteFunc(u.unreadable, func(other string) bool { return other == dir })
}

// usedByOthers reports whether a volume is used in a directory other than dir.
func (u *users) usedByOthers(l layout, v volume, dir string) (bool, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if err := u.readLocked(l); err != nil {
		return false, err
	}

	for other, theirs := range u.volumes {
		if other != dir && theirs == v {
			return true, nil
		}
	}

	for _, other := range u.unreadable {
		if other == dir {
			continue
		}
		r, err := readRecord(other) // a later SetUp may have rewritten it
		switch {
		case isNotExist(err):
		case err != nil:
			// A record left empty by a power failure can be ignored if nothing is mounted.
			if isMount, _ := mounted(filepath.Join(other, "mount")); isMount {
				return false, fmt.Errorf("cannot determine the volume's other users: %w", err)
			}
		case r.volume() == v && !r.ephemeral():
			return true, nil
		}
	}
	return false, nil
}

func (u *users) readLocked(l layout) error {
	if u.read {
		return nil
	}
	dirs, err := filepath.Glob(filepath.Join(l.Pods(), "*", "volumes", string(podvolumes.CSI), "*"))
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		r, err := readRecord(dir)
		switch {
		case isNotExist(err):
		case err != nil:
			u.unreadable = append(u.unreadable, dir)
		case !r.ephemeral():
			u.volumes[dir] = r.volume()
		}
	}
	u.read = true
	return nil
}

// usedByOthers reports whether a pod other than uid uses a volume.
func (h *Host) usedByOthers(vol volume, uid types.UID, id podvolumes.ID) (bool, error) {
	if id.Block {
		return h.deviceUsedByOthers(uid, id)
	}
	return h.users.usedByOthers(h.layout, vol, h.layout.Volume(uid, id))
}

// deviceUsedByOthers is usedByOthers for a block volume. It counts pods with a symlink, and pods for which an
// upstream kubelet published the volume but has removed the symlink.
func (h *Host) deviceUsedByOthers(uid types.UID, id podvolumes.ID) (bool, error) {
	links, err := filepath.Glob(h.layout.Volume("*", id))
	if err != nil {
		return false, err
	}
	targets, err := filepath.Glob(h.layout.target("*", id))
	if err != nil {
		return false, err
	}

	own := []string{h.layout.Volume(uid, id), h.layout.target(uid, id)}
	isOther := func(path string) bool { return !slices.Contains(own, path) }
	return slices.ContainsFunc(slices.Concat(links, targets), isOther), nil
}
