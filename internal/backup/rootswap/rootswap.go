// Package rootswap replaces files in a node's root directory, atomically across crashes and power loss. The
// new files are staged beside the existing ones, and either all or none replace them. The edits of the manifest
// directory are a part of the same commit. The caller holds the lock of the instance.
package rootswap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/inplace"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// planVersion is the format version of a plan.
const planVersion = 2

// A plan is the content of .restore/plan.json. Writing the plan commits the restore, which the next
// process completes if necessary. A stage without a plan is garbage.
type plan struct {
	Version int `json:"version"`
	// Paths are replaced in this order. They are relative to the root directory, as are the paths below.
	Paths []string `json:"paths"`
	// Aside is the directory that receives the replaced files.
	Aside string `json:"aside"`
	// Edits restore the manifest directory from the stage, wherever that directory is.
	Edits []inplace.Edit `json:"edits,omitempty"`
	// Retain lists what is moved back from Aside. Only a plan of version 1, which replaces the manifest directory as a
	// whole, has it.
	Retain []string `json:"retain,omitempty"`
}

// A Stage is the directory in which a restore assembles its files.
type Stage struct {
	// Root is the node's root directory, and dir is the directory of the stage.
	Root string
	dir  string
}

// NewStage returns an empty stage under root, and removes the stage of an uncommitted restore.
func NewStage(root string) (*Stage, error) {
	s := stageOf(root)
	if err := s.Discard(); err != nil {
		return nil, fmt.Errorf("remove an earlier restore: %w", err)
	}
	if err := os.MkdirAll(s.Path(), 0o700); err != nil {
		return nil, fmt.Errorf("create the staging directory: %w", err)
	}
	return s, nil
}

func stageOf(root string) *Stage {
	return &Stage{Root: root, dir: filepath.Join(root, instance.RestoreStage)}
}

// NewDryRunStage returns a stage for root in the directory of temporary files. It is never committed.
func NewDryRunStage(root string) (*Stage, error) {
	dir, err := os.MkdirTemp("", "holdfast-restore-")
	if err != nil {
		return nil, fmt.Errorf("create the staging directory: %w", err)
	}
	s := &Stage{Root: root, dir: dir}
	if err := os.Mkdir(s.Path(), 0o700); err != nil {
		return nil, errors.Join(err, s.Discard())
	}
	return s, nil
}

// Path returns a path in the stage.
func (s *Stage) Path(elem ...string) string {
	return filepath.Join(append([]string{s.dir, "new"}, elem...)...)
}

func (s *Stage) planFile() string { return filepath.Join(s.dir, "plan.json") }

// CopyPresent copies a file of the root directory, if it exists, into the stage. The file then survives the
// restore.
func (s *Stage) CopyPresent(path string) error {
	data, err := os.ReadFile(filepath.Join(s.Root, path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return os.WriteFile(s.Path(path), data, 0o600)
}

// Discard removes the stage.
func (s *Stage) Discard() error { return filetree.Remove(s.dir) }

// Commit replaces paths, relative to the root directory, with their staged versions, and edits the manifest
// directory. The originals go to the directory aside. The restore is committed once the plan is written; after a
// crash, Finish completes it.
func (s *Stage) Commit(paths []string, edits []inplace.Edit, now time.Time) (aside string, err error) {
	p := plan{Version: planVersion, Paths: paths, Aside: asideName(s.Root, now), Edits: edits}
	if err := syncTree(s.Path()); err != nil {
		return "", fmt.Errorf("write the restored files: %w", err)
	}
	if err := statefile.SaveIndented(s.planFile(), p, 0o600); err != nil {
		return "", err
	}
	return filepath.Join(s.Root, p.Aside), Finish(s.Root)
}

// asideName returns an unused name in root for the files that are replaced now.
func asideName(root string, now time.Time) string {
	return filepath.Base(archive.DatedName(filepath.Join(root, instance.ReplacedPrefix), now))
}

// Finish completes a committed restore of root. It does nothing if there is none.
func Finish(root string) error {
	s := stageOf(root)
	p, err := statefile.Load[plan](s.planFile(), planVersion)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, statefile.ErrDamaged):
		return fmt.Errorf("finish the restore: %w (remove the directory and restore again)", err)
	case err != nil:
		return fmt.Errorf("finish the restore: %w", err)
	}

	for _, path := range p.Paths {
		target := filepath.Join(root, path)
		aside := filepath.Join(root, p.Aside, path)
		if err := swap(s.Path(path), target, aside); err != nil {
			return fmt.Errorf("finish the restore: %w", err)
		}
	}
	if err := inplace.Apply(p.Edits, s.Path(archive.ManifestsName), filepath.Join(root, p.Aside, archive.ManifestsName)); err != nil {
		return fmt.Errorf("finish the restore: %w; once the cause is removed, the next command or start continues", err)
	}
	for _, path := range p.Retain {
		if err := moveBack(filepath.Join(root, p.Aside, path), filepath.Join(root, path)); err != nil {
			return fmt.Errorf("finish the restore: %w", err)
		}
	}

	if err := unfinished.MarkNodeFinished(root); err != nil {
		return fmt.Errorf("finish the restore: %w", err)
	}
	// The plan is removed only once what it describes is durable, and before the files that its edits read.
	if err := atomicfile.SyncDir(root); err != nil {
		return fmt.Errorf("finish the restore: %w", err)
	}
	if err := os.Remove(s.planFile()); err != nil {
		return fmt.Errorf("finish the restore: %w", err)
	}
	if err := atomicfile.SyncDir(s.dir); err != nil {
		return fmt.Errorf("finish the restore: %w", err)
	}
	return s.Discard()
}

// moveBack moves the file at aside, if it still exists, back to path.
func moveBack(aside, path string) error {
	if !exists(aside) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.Rename(aside, path)
}

// swap renames target to aside, and then staged to target. It can be repeated after a crash.
func swap(staged, target, aside string) error {
	_, err := os.Lstat(staged)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // Nothing was staged for the target, or an earlier attempt has moved it.
	}
	if err != nil {
		return err
	}

	if err := moveAside(target, aside); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o711); err != nil {
		return err
	}
	return os.Rename(staged, target)
}

// moveAside moves path, if it exists, to aside.
func moveAside(path, aside string) error {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(aside), 0o700); err != nil {
		return err
	}
	return os.Rename(path, aside)
}

// Aside moves path, relative to root, out of the way and returns its new location.
func Aside(root, path string, now time.Time) (string, error) {
	aside := filepath.Join(root, asideName(root, now), path)
	if err := moveAside(filepath.Join(root, path), aside); err != nil {
		return "", err
	}
	return aside, atomicfile.SyncDir(root)
}

// syncTree makes everything in dir durable.
func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return atomicfile.SyncDir(path) // It works for regular files too.
	})
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
