package presence

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// Config describes a node. All paths are absolute.
type Config struct {
	// Dir is the directory of the records.
	Dir string
	// RootDir is the node's root directory. Its disk is never recorded, because the node could not run without it.
	RootDir string
	// Managed are the directories whose mounts come and go with their volumes, and are therefore no submounts.
	Managed []string
	// Wait makes containers wait for a recorded disk that is missing.
	Wait bool
	// HasData reports whether a directory without symlinks may have files of its volume.
	HasData func(dir string) bool
}

// A Checker compares directories with the records of one node. Unless a method says otherwise, it touches the
// directory, which must therefore have passed the Prober.
type Checker struct {
	*Prober
	cfg   Config
	store store
}

// New returns a Checker.
func New(cfg Config, prober *Prober) *Checker {
	return &Checker{Prober: prober, cfg: cfg, store: store(cfg.Dir)}
}

// Check returns a *MissingDiskError if the directory of a volume is not on its disk.
func (c *Checker) Check(path string) error {
	r, err := load(c.store.file(volume, path))
	if err != nil {
		return fmt.Errorf(`%w: check that the disk is mounted, and run %q`, err, TakeoverCommand(path))
	}
	if r.Filesystem == "" {
		return nil // There is no record.
	}
	now, err := c.inspect(path)
	if err != nil {
		return err
	}
	now.HasData = c.cfg.HasData(now.Path)

	switch state := Compare(Seen{Point: r.Point, Filesystem: r.Filesystem}, now); state {
	case Present, Emptied, Moved:
		return nil
	default:
		return &MissingDiskError{Record: r, State: state, Waits: c.cfg.Wait, now: now}
	}
}

// Missing is Check for a container, which no damaged record may keep from its data. It returns nil if no disk is missing.
func (c *Checker) Missing(path string, withSubmounts bool) *MissingDiskError {
	if missing, ok := errors.AsType[*MissingDiskError](c.Check(path)); ok || !withSubmounts {
		return missing
	}
	return c.missingSubmounts(path)
}

// MissingAt is Missing for a path anywhere inside a volume. The innermost volume that has a record decides.
func (c *Checker) MissingAt(path string) *MissingDiskError {
	volumes, _ := c.store.list(volume) // Without records, no disk is known to be missing.
	submounts, _ := c.store.list(submount)
	var dir string
	for _, r := range slices.Concat(volumes, submounts) {
		if fspath.Within(path, r.Dir()) && len(r.Dir()) > len(dir) {
			dir = r.Dir()
		}
	}
	if dir == "" {
		return nil
	}
	if missing := c.Missing(dir, true); missing != nil && !missing.Spares(path) {
		return missing
	}
	return nil
}

// HasChanged reports whether a disk was mounted, or the directory taken over, since a result of Missing or
// AwaitAutomount. It does not touch the directory.
func (c *Checker) HasChanged(missing *MissingDiskError) bool {
	if missing.State == Unreachable {
		return c.automountAbove(missing.Path) == ""
	}
	if r, err := load(c.store.fileOf(missing.Record)); err != nil || r != missing.Record {
		return true
	}
	mounts, err := c.Mounts()
	return err == nil && mounts.PointOf(missing.now.Path) != missing.now.Point
}

// inspect returns where a path is now: its Path, Point and Filesystem.
func (c *Checker) inspect(path string) (now Seen, err error) {
	now.Path = fspath.Real(path)
	dir := now.Path
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		dir = filepath.Dir(dir)
	}
	// This comes before the mount table is read, because it triggers an automount.
	now.Filesystem, err = diskprobe.FilesystemName(dir)
	if err != nil {
		return now, err
	}
	mounts, err := c.Mounts()
	now.Point = mounts.PointOf(now.Path)
	return now, err
}

// DiskOf returns the mount point and the filesystem of a path. Both are empty if the node's root directory is below
// that mount point too.
func (c *Checker) DiskOf(path string) (point, filesystem string, _ error) {
	now, err := c.inspect(path)
	if err != nil || !c.isSeparate(now.Point) {
		return "", "", err
	}
	return now.Point, now.Filesystem, nil
}

func (c *Checker) isSeparate(point string) bool {
	return !fspath.Within(fspath.Real(c.cfg.RootDir), point)
}

// Accept records the disk that the directory of a volume is on now.
func (c *Checker) Accept(path string) error {
	point, filesystem, err := c.DiskOf(path)
	if err != nil {
		return err
	}
	if point == "" {
		return ignoreNotExist(os.Remove(c.store.file(volume, path)))
	}
	return c.store.save(Record{Path: path, Point: point, Filesystem: filesystem})
}

// CheckDestination returns a *MissingDiskError if backups must not be written to dir, because a disk
// that the node knows should be mounted above it. Otherwise it records the disk of dir.
func (c *Checker) CheckDestination(dir string) error {
	now, err := c.inspect(dir)
	if err != nil {
		return err
	}
	records, err := c.store.list(destination)
	if err != nil {
		return err
	}
	for _, r := range records {
		if IsBare(r.Point, now) {
			return &MissingDiskError{Record: Record{Path: dir, Point: r.Point}, State: Unmounted}
		}
	}

	if c.isSeparate(now.Point) {
		// A full disk must not prevent a backup to another disk. The next backup tries again.
		_ = c.store.save(Record{Path: now.Point, Point: now.Point})
	}
	return nil
}

// Takeover accepts a directory as it is now: it forgets the destinations of backups above the directory, and updates
// the records of the directory and of its submounts. It reports whether it found any such record.
func (c *Checker) Takeover(dir string) (known bool, _ error) {
	records, err := c.store.list(destination)
	if err != nil {
		return false, err
	}
	for _, r := range records {
		if fspath.Within(fspath.Real(dir), r.Point) {
			known = true
			if err := os.Remove(c.store.fileOf(r)); err != nil {
				return known, err
			}
		}
	}

	if len(c.Submounts(dir)) > 0 {
		known = true
		if err := c.AcceptSubmounts(dir); err != nil {
			return known, err
		}
	}

	// The file is not read, so that a damaged record can be replaced.
	if !exists(c.store.file(volume, dir)) {
		return known, nil
	}
	return true, c.Accept(dir)
}

// RecordsOf returns the readable records of the volume at path and of its submounts. It does not touch the volume.
func (c *Checker) RecordsOf(path string) []Record {
	records := c.Submounts(path)
	if r, err := load(c.store.file(volume, path)); err == nil && r.Point != "" {
		records = append(records, r)
	}
	return records
}

// Volumes returns the records of the volumes that are on mounts of their own, for a backup.
func (c *Checker) Volumes() ([]Record, error) { return c.store.list(volume) }

// Restore adds a record from a backup, unless the node has its own record of the directory, which is newer.
func (c *Checker) Restore(r Record) error {
	if exists(c.store.fileOf(r)) {
		return nil
	}
	return c.store.save(r)
}
