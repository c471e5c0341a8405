package claimdata

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A submount is a disk that is mounted below the directory of a hostPath volume, as a child dataset of ZFS is.
// Without it, a pod would start on the empty mount point. A backup omits submounts, so only the check for a pod
// uses their records. The functions here never touch a submount, which may be a share that hangs.

// checkSubmounts returns the first recorded submount of the volume at path that is missing, or nil.
//
// A submount whose mount point has been removed is not missing. ZFS, udisks and container engines remove the
// mount point of a filesystem that is not meant to return.
func (g *Gate) checkSubmounts(path string) *MissingDiskError {
	records := g.submountRecords(path)
	if len(records) == 0 {
		return nil
	}
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return nil // Without a mount table, nothing is known to be missing.
	}
	var missing *MissingDiskError
	for _, record := range records {
		isMounted := slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Mountpoint == record.Point })
		if !isMounted && exists(record.Point) {
			missing = cmp.Or(missing, &MissingDiskError{Mount: record})
			missing.submounts = append(missing.submounts, record.Point)
		}
	}
	return missing
}

// acceptSubmounts replaces the records of the submounts of the volume at path by those that are mounted now.
func (g *Gate) acceptSubmounts(path string) error {
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return fmt.Errorf("read the mount table: %w", err)
	}
	// The mounts of pods and of image files come and go with their volumes.
	managed := slices.AppendSeq([]string{g.cfg.Owner.Root}, maps.Values(g.cfg.OtherNodes))
	for _, pool := range g.pools() {
		managed = append(managed, string(pool))
	}
	for i, dir := range managed {
		managed[i] = resolveIfLocal(dir)
	}
	present := submounts(mounts, realPath(path), managed)

	for _, record := range g.submountRecords(path) {
		if _, ok := present[record.Point]; ok {
			continue
		}
		if err := os.Remove(g.mountFile(record)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for point, fsType := range present {
		if err := g.writeMount(Mount{Path: point, Point: point, Filesystem: fsType, Volume: path}); err != nil {
			return err
		}
	}
	return nil
}

// submounts returns the filesystem types of the disks below dir, by mount point. It omits the mounts within the
// directories in skip, and the mounts that appear on demand. The host's root directory has none, as in [shows].
func submounts(mounts []*mountinfo.Info, dir string, skip []string) map[string]string {
	skip = slices.Clone(skip)
	for _, m := range mounts {
		if isAutomount(m) && within(m.Mountpoint, dir) {
			skip = append(skip, m.Mountpoint)
		}
	}

	found := map[string]string{}
	for _, m := range mounts {
		isBelow := dir != "/" && m.Mountpoint != dir && within(m.Mountpoint, dir)
		isSkipped := slices.ContainsFunc(skip, func(other string) bool { return within(m.Mountpoint, other) })
		isSnapshot := strings.Contains(m.Mountpoint, "/.zfs/")
		if isBelow && storesData(m) && !isSkipped && !isSnapshot {
			found[m.Mountpoint] = m.FSType
		}
	}
	return found
}

// submountRecords returns the readable records of the submounts of the volume at path, outermost first.
func (g *Gate) submountRecords(path string) []Mount {
	records, _ := g.readMounts() // A damaged record must not keep a pod from its data.
	records = slices.DeleteFunc(records, func(m Mount) bool { return m.Volume != path })
	slices.SortFunc(records, func(a, b Mount) int { return strings.Compare(a.Point, b.Point) })
	return records
}
