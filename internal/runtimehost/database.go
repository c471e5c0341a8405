package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/boltfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A store is containerd's root directory: its two databases, and the layers that they describe. It
// contains nothing that a pod needs after a reboot, except for images.
type store string

func (c Config) store() store { return store(filepath.Join(c.containerdDir(), "root")) }

func (s store) path(elem ...string) string { return filepath.Join(string(s), filepath.Join(elem...)) }

const snapshotterDir = "io.containerd.snapshotter.v1.overlayfs"

func (s store) metadataDB() string { return s.path("io.containerd.metadata.v1.bolt", "meta.db") }
func (s store) snapshotDB() string { return s.path(snapshotterDir, "metadata.db") }

// damagedDir contains the databases that the last reset moved away. The node warns while it exists.
func (s store) damagedDir() string { return s.path("damaged") }

// CheckDatabase checks the databases of the private containerd in a node's root directory. The error
// is [boltfile.ErrDamaged] if a database is damaged, and [boltfile.ErrInUse] while containerd runs.
func CheckDatabase(rootDir string) error {
	_, err := Config{RootDir: rootDir}.store().check()
	return err
}

// check returns the first database that cannot be shown to be intact, and why.
func (s store) check() (path string, err error) {
	for _, path := range []string{s.metadataDB(), s.snapshotDB()} {
		if err := boltfile.Check(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return path, err
		}
	}
	// A missing or empty snapshot database counts as damaged if layers exist. containerd would create a new
	// database, and then fail to find the layers of every image.
	if info, err := os.Stat(s.snapshotDB()); err != nil || info.Size() == 0 {
		if layers, _ := names(s.path(snapshotterDir, "snapshots")); len(layers) > 0 {
			return s.snapshotDB(), fmt.Errorf("%s is %w: it is missing or empty", s.snapshotDB(), boltfile.ErrDamaged)
		}
	}
	return "", nil
}

// reset moves both databases to damagedDir and removes the layers, which are useless without them.
// damaged is the path of the damaged database. It moves last, so that an interrupted reset is repeated.
func (s store) reset(damaged string) error {
	if err := filetree.Remove(s.damagedDir()); err != nil {
		return err
	}
	if err := os.Mkdir(s.damagedDir(), 0o700); err != nil {
		return err
	}

	setAside := func(path string) error {
		if err := os.Rename(path, filepath.Join(s.damagedDir(), filepath.Base(path))); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	other := s.metadataDB()
	if other == damaged {
		other = s.snapshotDB()
	}

	if err := setAside(other); err != nil {
		return err
	}
	entries, err := fs.Glob(os.DirFS(string(s)), "io.containerd.*/*")
	if err != nil {
		return err
	}

	var errs []error
	for _, entry := range entries {
		if s.path(entry) != damaged {
			errs = append(errs, filetree.Remove(s.path(entry)))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return err
	}
	return setAside(damaged)
}

// repairDatabase resets containerd's store if a database is damaged. containerd must not be running.
// It leaves the store alone while containers run, because they use its layers.
func (h *Host) repairDatabase() error {
	path, damage := h.cfg.store().check()
	if !errors.Is(damage, boltfile.ErrDamaged) {
		return nil // containerd itself reports any other error that persists
	}

	running, err := h.HasPods()
	if err != nil {
		return err
	}
	if running {
		return nil
	}

	h.cfg.Progress("containerd's database is damaged; setting it aside")
	if err := h.cfg.store().reset(path); err != nil {
		return fmt.Errorf("%w; set it aside: %w", damage, err)
	}

	h.cfg.Log.Warn("set containerd's damaged database aside; archives are imported again, and other images must be pulled",
		"err", damage, "dir", h.cfg.store().damagedDir())
	return nil
}

// explainFailure adds to an error why containerd did not become ready.
func (c Config) explainFailure(err error) error {
	if _, damage := c.store().check(); errors.Is(damage, boltfile.ErrDamaged) {
		return fmt.Errorf(`%w: %w; the database cannot be replaced while containers run: stop them with "holdfast down", then start the node again`, err, damage)
	}
	return fmt.Errorf("%w; the end of %s: %s%s", err, c.logFile(), logProblems(c.logFile()), c.diskFullHint())
}

// DatabaseProblems returns a warning if a damaged database has been set aside. The warning lists the needed
// images that the runtime lacks. needed is called only if there is a warning.
func (h *Host) DatabaseProblems(ctx context.Context, needed func() []string) []health.Problem {
	dir := h.cfg.store().damagedDir()
	info, err := os.Stat(dir)
	if err != nil {
		return nil
	}

	message := "containerd's database was damaged and has been replaced, which removed all images that are not in archives"
	if lost := h.missingImages(ctx, needed()); len(lost) > 0 {
		message += "; these must be pulled or loaded again: " + strings.Join(lost, ", ")
	}

	return []health.Problem{{
		Code:     health.RuntimeDatabaseReset,
		Severity: health.Warning,
		Object:   health.Object{Kind: "Host"},
		Message:  message,
		Hint:     shellword.Remedyf("pods pull their images by themselves; check the disk (dmesg), then remove %s to clear this warning", dir),
		Since:    info.ModTime(),
	}}
}

// missingImages returns the refs that the runtime is known to lack, sorted.
func (h *Host) missingImages(ctx context.Context, refs []string) []string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	refs = slices.Compact(slices.Sorted(slices.Values(refs)))
	return slices.DeleteFunc(refs, func(ref string) bool {
		id, _, err := h.Image(ctx, ref)
		return id != "" || err != nil
	})
}
