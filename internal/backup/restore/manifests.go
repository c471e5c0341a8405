package restore

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// stageManifests prepares the replacement of the default manifest directory. What the operator has
// linked into it, and git's own files, are retained. writable has the paths that pods can write.
func (r *restoration) stageManifests(writable []string) error {
	// The directory is staged even if it is empty, so that it replaces the existing one.
	staged := r.stage.Path(archive.ManifestsName)
	if err := os.MkdirAll(staged, 0o700); err != nil {
		return err
	}
	if err := r.stageEmptyDirs(); err != nil {
		return fmt.Errorf("create the empty directories of the manifests: %w", err)
	}
	if err := r.setPermissions(staged); err != nil {
		return fmt.Errorf("set the permissions of the manifests: %w", err)
	}
	present := r.in.ManifestDir()
	if err := keepSharing(present, staged); err != nil {
		return fmt.Errorf("keep the permissions of %s: %w", present, err)
	}
	isExternal, err := isExternalDir(present)
	if err != nil {
		return err
	}
	if isExternal { // The node does not own such a directory, and must not replace it.
		r.Progress.Step("leaving " + present + " as it is, because it is a symlink or has a mount point")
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
		switch {
		case d.Name() == archive.GitDir:
			err = r.stage.LeaveInPlace(name)
			if err == nil && d.IsDir() {
				return fs.SkipDir
			}
		case d.Type() == fs.ModeSymlink:
			err = r.stageLink(name, writable)
		}
		return err
	})
}

// stageEmptyDirs creates the backup's empty directories, except in place of files or a symlink: a pod would start on
// such a directory without its data, whereas it waits for a missing one.
func (r *restoration) stageEmptyDirs() (err error) {
	stage, err := os.OpenRoot(r.stage.Path())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stage.Close()) }()
	for _, name := range r.backup.EmptyDirs {
		if !isVacant(r.in.Root, string(name)) {
			continue
		}
		if err := stage.MkdirAll(string(name), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// isVacant reports whether root has nothing at name, or an empty directory, and no symlink on the way there.
func isVacant(root, name string) bool {
	path := root
	for element := range strings.SplitSeq(name, "/") {
		path = filepath.Join(path, element)
		info, err := os.Lstat(path)
		if err != nil || !info.IsDir() {
			return errors.Is(err, fs.ErrNotExist)
		}
	}
	entries, err := os.ReadDir(path)
	return err == nil && len(entries) == 0
}

// setPermissions gives what is below the staged manifest directory its owners, modes and ACLs, so that pods can read
// what they mount of it.
func (r *restoration) setPermissions(staged string) error {
	recorded := map[string]fileperm.Permissions{}
	for _, p := range r.backup.Permissions {
		recorded[string(p.Name)] = p.Permissions
	}
	// The stage has no symlinks yet.
	return filepath.WalkDir(staged, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == staged {
			return err
		}
		name := archive.ManifestsName + strings.TrimPrefix(path, staged)
		p, isRecorded := recorded[name]
		switch {
		case isRecorded:
			err = fileperm.Set(path, p)
		case d.IsDir():
			err = os.Chmod(path, archive.UsualDirMode)
		}
		if errors.Is(err, fileperm.ErrNoACLs) {
			r.Progress.Step(fmt.Sprintf("Warning: cannot restore the ACL of %q, so pods may not be able to use it: %v", name, err))
			return nil
		}
		return err
	})
}

// keepSharing gives staged the permissions of present, if its owner has shared that with a user or a group.
// Otherwise staged stays private.
func keepSharing(present, staged string) error {
	info, err := os.Stat(present)
	if err != nil || !info.IsDir() {
		return nil // There is no directory to replace.
	}
	p, err := fileperm.Read(present, info)
	if err != nil || p.IsOnlyOf(os.Geteuid(), os.Getegid()) {
		return err
	}
	if err := fileperm.Set(staged, p); !errors.Is(err, fileperm.ErrNoACLs) {
		return err
	}
	return nil // present is on another filesystem, so it is not replaced.
}

// stageLink retains a link in the manifest directory if it will still lead to something. Otherwise the backup's copy of
// its target takes its place. name is relative to the root directory.
func (r *restoration) stageLink(name string, writable []string) error {
	link, staged := r.in.Path(name), r.stage.Path(name)
	leadsToData := slices.ContainsFunc(writable, func(dir string) bool { return fspath.Within(dir, link) })
	target, err := filepath.EvalSymlinks(link)
	if err != nil {
		// The target may be on a disk that is not mounted. With a copy in its place, pods would start without their data.
		if exists(staged) && !leadsToData {
			return nil
		}
	} else if inside, isInside := fspath.Rel(target, fspath.Real(r.in.ManifestDir())); isInside {
		if inside != "." && !leadsToData && !exists(r.stage.Path(archive.ManifestsName, inside)) {
			return nil
		}
		return r.stage.LeaveInPlace(name)
	}

	// The node does not own the target, so the operator decides which version to use.
	if differs(staged, link) {
		below := strings.TrimPrefix(name, archive.ManifestsName+"/")
		saved := r.stage.Path(instance.RestoredManifests, below)
		if err := os.MkdirAll(filepath.Dir(saved), 0o700); err != nil {
			return err
		}
		if err := os.Rename(staged, saved); err != nil {
			return err
		}
		r.done.DifferentLinks = append(r.done.DifferentLinks, below)
	}
	return r.stage.LeaveInPlace(name)
}

// differs reports whether present lacks a file of staged, or has another version of it. It ignores git's own files.
func differs(staged, present string) (found bool) {
	_ = filepath.WalkDir(staged, func(path string, d fs.DirEntry, err error) error { // The function returns no error.
		switch {
		case err != nil: // the backup does not have the link's target
		case d.IsDir() && d.Name() == archive.GitDir:
			return fs.SkipDir
		case !d.IsDir():
			found = found || digest(path) != digest(present+strings.TrimPrefix(path, staged))
		}
		return nil
	})
	return found
}

// digest returns the checksum of a regular file, or "" if it cannot be read.
func digest(path string) string {
	file, _, err := regularfile.Open(path, 0)
	if err != nil {
		return ""
	}
	defer file.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		return ""
	}
	return string(hash.Sum(nil))
}

// leaveVolumes retains the directories of pods below the default manifest directory. They have their present data, or
// have just been restored as volumes.
func (r *restoration) leaveVolumes(writable []string) error {
	isExternal, err := isExternalDir(r.in.ManifestDir())
	if err != nil {
		return err
	}
	volumes, err := nodestate.ResolveVolumes(writable)
	if err != nil {
		return err
	}
	manifests := fspath.Real(r.in.ManifestDir())
	for _, dir := range volumes {
		if !fspath.Below(dir, manifests) || !exists(dir) {
			continue
		}
		below, _ := fspath.Rel(dir, manifests)
		if isExternal {
			// The restore prints a command that copies these manifests, which must not overwrite a volume.
			err = filetree.Remove(r.stage.Path(instance.RestoredManifests, below))
		} else {
			err = r.stage.LeaveInPlace(filepath.Join(archive.ManifestsName, below))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// A MissingMount is a path of the host that a pod mounts read-only.
type MissingMount struct {
	Path string
	// Copy is where the restore has put it, if it was in a manifest directory that the restore does not write to.
	Copy string
}

// missingMounts returns the read-only mounts that the host lacks after the commit.
func (r *restoration) missingMounts() []MissingMount {
	var missing []MissingMount
	for _, path := range r.readOnly {
		if exists(path) {
			continue
		}
		mount := MissingMount{Path: path}
		below, isBelow := fspath.Rel(path, r.done.Index.ManifestDir)
		if restored := filepath.Join(r.done.Start.RestoredManifests, below); isBelow && exists(restored) {
			mount.Copy = restored
		}
		missing = append(missing, mount)
	}
	return missing
}

// isExternalDir reports whether a directory is a link to a directory with files, or has a mount point. A mount would
// move with the replaced files, and be erased with them.
func isExternalDir(dir string) (bool, error) {
	if _, err := os.Readlink(dir); err == nil {
		entries, _ := os.ReadDir(dir) // a dangling link is replaced
		return len(entries) > 0, nil
	}
	mounts, err := mounttable.Read(mountinfo.PrefixFilter(fspath.Real(dir)))
	return len(mounts) > 0, err
}
