package presence

import (
	"cmp"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// A submount is a disk that is mounted below the directory of a hostPath volume, as a child dataset of ZFS is.
// Without it, a pod would start on the empty mount point. A backup omits submounts, so only the check for a pod
// uses their records. The functions here never touch a submount, which may be a share that hangs.

// missingSubmounts returns the recorded submounts of the volume at path that are missing, or nil.
//
// A submount whose mount point has been removed is not missing. ZFS, udisks and container engines remove the
// mount point of a filesystem that is not meant to return.
func (c *Checker) missingSubmounts(path string) (missing *MissingDiskError) {
	mounts, err := c.Mounts()
	if err != nil {
		return nil // Without a mount table, nothing is known to be missing.
	}
	for _, r := range c.Submounts(path) {
		now := Seen{Path: r.Point, Point: mounts.PointOf(r.Point)}
		if IsBare(r.Point, now) && !mounttable.IsAutomount(mounts.At(r.Point)) && exists(r.Point) {
			missing = cmp.Or(missing, &MissingDiskError{Record: r, State: Unmounted, Waits: c.cfg.Wait, now: now})
			missing.submounts = append(missing.submounts, r.Point)
		}
	}
	return missing
}

// AcceptSubmounts replaces the records of the submounts of the volume at path by those that are mounted now.
func (c *Checker) AcceptSubmounts(path string) error {
	mounts, err := c.Mounts()
	if err != nil {
		return err
	}
	present := submountsIn(mounts, fspath.Real(path), c.cfg.Managed)

	for _, r := range c.Submounts(path) {
		if _, ok := present[r.Point]; ok {
			continue
		}
		if err := ignoreNotExist(os.Remove(c.store.fileOf(r))); err != nil {
			return err
		}
	}
	for point, fsType := range present {
		if err := c.store.save(Record{Path: point, Point: point, Filesystem: fsType, Volume: path}); err != nil {
			return err
		}
	}
	return nil
}

// submountsIn returns the filesystem types of the disks below dir, by mount point. It omits the mounts within the
// managed directories, and the mounts that appear on demand. The host's root directory has none, because a pod mounts
// that to inspect the host.
func submountsIn(mounts mounttable.Table, dir string, managed []string) map[string]string {
	var skip []string
	for _, other := range managed {
		skip = append(skip, mounts.Resolve(other))
	}
	for _, m := range mounts.Remote {
		if mounttable.IsAutomount(m) && fspath.Within(m.Mountpoint, dir) {
			skip = append(skip, m.Mountpoint)
		}
	}

	found := map[string]string{}
	for _, m := range mounts.All {
		if dir == "/" || !fspath.Below(m.Mountpoint, dir) {
			continue
		}
		isSkipped := slices.ContainsFunc(skip, func(other string) bool { return fspath.Within(m.Mountpoint, other) })
		isSnapshot := strings.Contains(m.Mountpoint, "/.zfs/")
		if mounttable.StoresData(m) && !isSkipped && !isSnapshot {
			found[m.Mountpoint] = m.FSType
		}
	}
	return found
}

// Submounts returns the readable records of the submounts of the volume at path, outermost first. It does not touch
// the volume.
func (c *Checker) Submounts(path string) []Record {
	records, _ := c.store.list(submount) // A damaged record must not keep a pod from its data.
	records = slices.DeleteFunc(records, func(r Record) bool { return r.Volume != path })
	slices.SortFunc(records, func(a, b Record) int { return strings.Compare(a.Point, b.Point) })
	return records
}
