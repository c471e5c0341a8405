package claimdata

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// mountVersion is the format of a Mount.
const mountVersion = 1

// A Mount records that a directory is on a mount of its own. Without that record, the bare mount
// point of a disk that is not mounted would look like a volume whose files were deleted.
type Mount struct {
	Version int `json:"version"`
	// Path is the directory as it is configured, so it may contain symlinks.
	Path string `json:"path"`
	// Point is the mount point of the directory's disk.
	Point string `json:"point"`
	// Filesystem is from [diskprobe.FilesystemName]. It is empty for a destination of backups, which
	// may be any disk.
	Filesystem string `json:"filesystem,omitempty"`
	// Volume is set in the record of a submount. It is the directory of the hostPath volume that has the
	// submount. Path is then the same as Point, and Filesystem is only the type.
	Volume string `json:"volume,omitempty"`
}

// A MissingDiskError is returned for a directory that is not on the disk where it was last seen.
type MissingDiskError struct {
	Mount
	// Replaced indicates that another filesystem is in the disk's place, and has no data.
	Replaced bool
	// HiddenBy is the mount point of an empty disk that has been mounted over the directory, or "".
	HiddenBy string
	// Automount indicates that Point is an automount point, which has not mounted its disk. There may be no record.
	Automount bool

	// submounts has the mount points of all missing submounts, if only submounts are missing. Mount is the first.
	submounts []string
}

// IsPartial reports whether only submounts are missing.
func (e *MissingDiskError) IsPartial() bool { return len(e.submounts) > 0 }

// Spares reports whether a directory inside the volume, without the mounts below it, is on none of the missing disks.
func (e *MissingDiskError) Spares(dir string) bool {
	resolved := destination(dir)
	return e.IsPartial() && !slices.ContainsFunc(e.submounts, func(point string) bool { return within(resolved, point) })
}

func (e *MissingDiskError) cause() string {
	if e.Automount {
		return fmt.Sprintf("the disk of %s does not appear at the automount point %s", e.Path, e.Point)
	}
	if e.Volume != "" {
		return fmt.Sprintf("a part of %s is missing: no disk is mounted at %s", e.Volume, e.Point)
	}
	if e.HiddenBy != "" {
		return fmt.Sprintf("%s is empty, because the disk at %s hides the directory that had its data", e.Path, e.HiddenBy)
	}
	if e.Replaced {
		return fmt.Sprintf("%s is empty, and is not on the disk that had its data (%s, mounted at %s)", e.Path, e.Filesystem, e.Point)
	}
	return fmt.Sprintf("the disk of %s is not mounted at %s", e.Path, e.Point)
}

func (e *MissingDiskError) remedy() shellword.Remedy {
	if e.Automount {
		return "attach the disk; if it is gone for good, remove its automount from /etc/fstab, and stop the automount unit"
	}
	if e.Volume != "" {
		return shellword.Remedyf(`mount the disk, or accept the directory as it is with %q`, takeoverCommand(e.Volume))
	}
	if e.HiddenBy != "" {
		return shellword.Remedyf(`unmount that disk; to move the data, stop its applications, and copy it to the disk before you mount that here again; `+
			`or accept the empty directory with %q`, takeoverCommand(e.Path))
	}
	return shellword.Remedyf(`mount the disk; if it is lost, mount a new one and use "holdfast restore --claim CLAIM BACKUP" (--application for a hostPath volume); `+
		`or accept the directory as it is with %q`, takeoverCommand(e.Path))
}

func takeoverCommand(path string) shellword.Line {
	return shellword.Command("holdfast disks takeover", path)
}

func (e *MissingDiskError) Error() string { return e.cause() + ": " + string(e.remedy()) }

// Is matches errLost if a new disk is there to be filled.
func (e *MissingDiskError) Is(target error) bool { return e.Replaced && target == errLost }

// A dirState describes the mount and the filesystem that a directory is on now.
type dirState struct {
	resolved   string // the directory's path without symlinks
	point      string // the mount point
	filesystem string // the result of diskprobe.FilesystemName
	hasData    bool
}

// check returns an error if a directory, whose present state is now, lacks the data that was recorded.
//
// Data on another filesystem is accepted, because it has been moved there. The exception is data below
// the bare mount point, which is the recorded mount point with nothing mounted on it. Those files were
// most likely written while the disk was missing.
func (m Mount) check(now dirState) *MissingDiskError {
	if now.filesystem == m.Filesystem && now.point == m.Point {
		return nil
	}
	switch {
	case m.isBare(now.resolved, now.point):
		return &MissingDiskError{Mount: m}
	case now.hasData, now.filesystem == m.Filesystem:
		return nil
	case now.point != m.Point && within(now.point, m.Point):
		return &MissingDiskError{Mount: m, HiddenBy: now.point}
	default:
		return &MissingDiskError{Mount: m, Replaced: now.point == m.Point}
	}
}

// isBare reports whether a path without symlinks, whose mount point is now point, is below the bare mount point of m.
func (m Mount) isBare(resolved, point string) bool {
	return m.Point != "" && within(resolved, m.Point) && !within(point, m.Point)
}

// UnmountedDisk returns the innermost recorded volume that contains path and whose disk is not mounted, and the mount
// point of that disk. Both are empty if there is none. It changes no record.
func (g *Gate) UnmountedDisk(path string) (volume, point string) {
	records, _ := g.readMounts() // Without records, no disk is known to be missing.
	resolved := realPath(path)
	now, err := mountPointOf(resolved)
	if err != nil {
		return "", ""
	}
	for _, m := range records {
		dir, isDestination := cmp.Or(m.Volume, m.Path), m.Filesystem == ""
		if isDestination || !within(path, dir) || !m.isBare(resolved, now) {
			continue
		}
		isRemovedSubmount := m.Volume != "" && !exists(m.Point)
		if !isRemovedSubmount && len(dir) > len(volume) {
			volume, point = dir, m.Point
		}
	}
	return volume, point
}

// checkDisk returns a *MissingDiskError if the directory of a volume is not on its disk.
func (g *Gate) checkDisk(path string) error {
	recorded, err := g.readMount(path)
	if err != nil || recorded.Filesystem == "" {
		return err
	}
	now, err := g.inspectDir(path)
	if err != nil {
		return err
	}
	if missing := recorded.check(now); missing != nil {
		return missing
	}
	return nil
}

func (g *Gate) inspectDir(path string) (dirState, error) {
	now := dirState{resolved: realPath(path)}
	var err error
	// This comes before the mount table is read, because it triggers an automount.
	now.filesystem, err = diskprobe.FilesystemName(directoryOf(now.resolved))
	if err != nil {
		return now, err
	}
	now.point, err = mountPointOf(now.resolved)
	if err != nil {
		return now, err
	}
	tree := g.dataTree(now.resolved)
	if !g.isSwapping(now.resolved) {
		// A stage without a record is no proof either that a new disk has the volume's data.
		tree.Internal = append(tree.Internal, treetar.StageName)
	}
	empty, err := treetar.IsEmpty(tree)
	now.hasData = !empty && !errors.Is(err, fs.ErrNotExist)
	return now, nil
}

// directoryOf returns path, or its parent if path is another kind of file.
func directoryOf(path string) string {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return filepath.Dir(path)
	}
	return path
}

// mountPointOf returns the mount point of the filesystem that has a path without symlinks. It reads
// only the mount table, so a filesystem that hangs does not block it.
func mountPointOf(path string) (string, error) {
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return "/", fmt.Errorf("read the mount table: %w", err)
	}
	// An automount point is there even while its disk is not.
	if m := topMount(slices.DeleteFunc(mounts, isAutomount), path); m != nil {
		return m.Mountpoint, nil
	}
	return "/", nil
}

// topMount returns the mount that an access to a path without symlinks reaches. It returns nil if the
// mount table has no root directory, as in a chroot.
func topMount(mounts []*mountinfo.Info, path string) (found *mountinfo.Info) {
	for _, m := range mounts {
		if within(path, m.Mountpoint) && (found == nil || len(m.Mountpoint) >= len(found.Mountpoint)) {
			found = m
		}
	}
	return found
}

// separateMount returns the mount point of a path without symlinks. It returns "" if the node's root
// directory is below that mount point too, because the node could not run without that mount.
func (g *Gate) separateMount(path string) (string, error) {
	point, err := mountPointOf(path)
	if err != nil || within(realPath(g.cfg.Owner.Root), point) {
		return "", err
	}
	return point, nil
}

// acceptDisk records the mount that the directory of a volume is on now. It writes the record only if
// that has changed.
func (g *Gate) acceptDisk(path string) error {
	now, err := g.inspectDir(path)
	if err != nil {
		return err
	}
	point, err := g.separateMount(now.resolved)
	if err != nil {
		return err
	}
	if point == "" {
		return g.removeMount(path)
	}
	return g.writeMount(Mount{Path: path, Point: point, Filesystem: now.filesystem})
}

// CheckDestination returns a *MissingDiskError if backups must not be written to dir, because a disk
// that the node knows should be mounted above it. Otherwise it records the disk of dir.
func (g *Gate) CheckDestination(dir string) error {
	now, err := g.inspectDir(dir)
	if err != nil {
		return err
	}
	records, err := g.readMounts()
	if err != nil {
		return err
	}

	for _, m := range records {
		isDestination := m.Filesystem == ""
		if isDestination && m.isBare(now.resolved, now.point) {
			return &MissingDiskError{Mount: Mount{Path: dir, Point: m.Point}}
		}
	}

	point, err := g.separateMount(now.resolved)
	if err != nil || point == "" {
		return err
	}
	// A full disk must not prevent a backup to another disk. The next backup tries again.
	_ = g.writeMount(Mount{Path: point, Point: point})
	return nil
}

// acceptDirectory takes over a directory that is not a pool: it forgets the destinations of backups
// above the directory, and updates the records of the directory and of its submounts. It reports
// whether it found any such record.
func (g *Gate) acceptDirectory(dir string) (known bool, _ error) {
	records, err := g.readMounts()
	if err != nil {
		return false, err
	}
	for _, m := range records {
		isDestination := m.Filesystem == ""
		if isDestination && within(realPath(dir), m.Point) {
			known = true
			if err := os.Remove(g.mountFile(m)); err != nil {
				return known, err
			}
		}
	}

	if len(g.submountRecords(dir)) > 0 {
		known = true
		if err := g.acceptSubmounts(dir); err != nil {
			return known, err
		}
	}

	// The file is checked directly, so that a damaged record can be replaced.
	if _, err := os.Lstat(g.mountFile(volumeMountKey(dir))); err != nil {
		return known, nil // there is no record
	}
	return true, g.acceptDisk(dir)
}

// Mounts returns the records of the volumes that are on mounts of their own, for a backup.
func (g *Gate) Mounts() ([]Mount, error) {
	records, err := g.readMounts()
	var volumeRecords []Mount
	for _, m := range records {
		if m.Filesystem != "" && m.Volume == "" {
			volumeRecords = append(volumeRecords, m)
		}
	}
	return volumeRecords, err
}

// AddMounts adds the records of a backup, so that a volume which is not restored waits for its disk.
// The node's own records are newer, and are left unchanged.
func (g *Gate) AddMounts(records []Mount) error {
	for _, m := range records {
		_, err := os.Lstat(g.mountFile(m))
		hasOwnRecord := err == nil
		isConfined := g.confine(m.Path) != m.Path
		if hasOwnRecord || isConfined {
			continue
		}
		if err := g.writeMount(m); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gate) mountsDir() string { return filepath.Join(g.cfg.Owner.StateDir, "mounts") }

// volumeMountKey returns a placeholder for which mountFile returns the file of the volume at path.
func volumeMountKey(path string) Mount { return Mount{Path: path, Filesystem: "unknown"} }

// mountFile returns the file of a record. Each record has its own file, because the agent and a
// command may write at the same time.
func (g *Gate) mountFile(m Mount) string {
	kind, key := "volume", m.Path
	switch {
	case m.Volume != "":
		kind, key = "submount", m.Volume+"\x00"+m.Path
	case m.Filesystem == "":
		kind = "destination"
	}
	sum := sha256.Sum256([]byte(key))
	return filepath.Join(g.mountsDir(), fmt.Sprintf("%s-%x.json", kind, sum[:8]))
}

// readMount returns the record of the volume at path, or the zero value if there is none.
func (g *Gate) readMount(path string) (Mount, error) {
	m, err := readMountFile(g.mountFile(volumeMountKey(path)))
	if errors.Is(err, fs.ErrNotExist) {
		return Mount{}, nil
	}
	if err != nil {
		return Mount{}, fmt.Errorf(`%w: check that the disk is mounted, and run %q`, err, takeoverCommand(path))
	}
	return m, nil
}

// readMounts returns all records that can be read.
func (g *Gate) readMounts() ([]Mount, error) {
	entries, err := os.ReadDir(g.mountsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var records []Mount
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue // the temporary file of a write
		}
		// The check of its own volume reports a damaged record.
		if m, err := readMountFile(filepath.Join(g.mountsDir(), e.Name())); err == nil {
			records = append(records, m)
		}
	}
	return records, nil
}

func readMountFile(file string) (Mount, error) { return statefile.Load[Mount](file, mountVersion) }

func (g *Gate) writeMount(m Mount) error {
	m.Version = mountVersion
	if present, err := readMountFile(g.mountFile(m)); err == nil && present == m {
		return nil
	}
	if err := os.MkdirAll(g.mountsDir(), 0o700); err != nil {
		return err
	}
	return statefile.Save(g.mountFile(m), m)
}

func (g *Gate) removeMount(path string) error {
	if err := os.Remove(g.mountFile(volumeMountKey(path))); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
