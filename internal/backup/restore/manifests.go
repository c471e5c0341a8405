package restore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// stageManifests prepares the replacement of the default manifest directory. What the operator has
// linked into it, and git's own files, are retained.
func (r *restoration) stageManifests() error {
	// The directory is staged even if it is empty, so that it replaces the existing one.
	staged := r.stage.Path(archive.ManifestsName)
	if err := os.MkdirAll(staged, 0o700); err != nil {
		return err
	}
	present := r.in.ManifestDir()
	if isExternalDir(present) { // The node does not own such a directory, and must not replace it.
		r.done.Start.RestoredManifests = r.in.Path(instance.RestoredManifests)
		return os.Rename(staged, r.stage.Path(instance.RestoredManifests))
	}
	r.done.Start.RestoredManifests = present

	return filepath.WalkDir(present, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || path == present {
			return err
		}
		name := strings.TrimPrefix(path, r.in.Root+"/")
		isGit := d.Name() == archive.GitDir
		isLink := d.Type() == fs.ModeSymlink
		if !isGit && !isLink {
			return nil
		}
		if isGit || r.linkSurvivesRestore(path) {
			if err := r.stage.LeaveInPlace(name); err != nil {
				return err
			}
		}
		if d.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
}

// leaveVolumes retains the directories of pods below the default manifest directory. They have their present data, or
// have just been restored as volumes.
func (r *restoration) leaveVolumes(writable []string) error {
	manifests := r.in.ManifestDir()
	if isExternalDir(manifests) {
		return nil
	}
	for _, dir := range writable {
		if fspath.Below(dir, manifests) && exists(dir) && !isExternalDir(dir) { // A mount point cannot be moved back.
			if err := r.stage.LeaveInPlace(strings.TrimPrefix(dir, r.in.Root+"/")); err != nil {
				return err
			}
		}
	}
	return nil
}

// isExternalDir reports whether a directory is a mount point, or a link to a directory with files.
func isExternalDir(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil {
		return false
	}
	if info.Mode().Type() == fs.ModeSymlink {
		entries, _ := os.ReadDir(dir) // a dangling link is replaced
		return len(entries) > 0
	}
	mounted, _, _ := mountinfo.MountedFast(dir) // the commit reports a directory that cannot be moved
	return mounted
}

// linkSurvivesRestore reports whether a link in the manifest directory still leads to something once the
// directory is replaced. Otherwise the backup's copy of its target is the better choice.
func (r *restoration) linkSurvivesRestore(link string) bool {
	target, err := filepath.EvalSymlinks(link)
	if err != nil {
		// The target may be on a disk that is not mounted, so the link is retained unless the backup has
		// a file in its place.
		return !exists(r.stage.Path(strings.TrimPrefix(link, r.in.Root+"/")))
	}
	inside, isInside := fspath.Rel(target, fspath.Real(r.in.ManifestDir()))
	return !isInside || inside == "." || exists(r.stage.Path(archive.ManifestsName, inside))
}
