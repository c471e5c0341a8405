package restore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/inplace"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// planManifests decides how the manifest directory is edited, and stages the backup's versions of what stays as it
// is. writable has the paths that pods can write.
func (r *restoration) planManifests(ctx context.Context, gate *claimdata.Gate, writable []string) error {
	r.mounts = gate.Host().Mounts()
	r.places = coverage.NewPlaces(r.mounts, writable)
	if nodestate.LacksManifestDir(r.backup.Index) {
		return nil
	}
	if err := gate.Disks.CheckResponds(ctx, r.done.Start.ManifestDir); err != nil {
		return fmt.Errorf("read the manifest directory: %w", err)
	}
	cfg := inplace.Config{
		Dir:       r.done.Start.ManifestDir,
		Saved:     r.stage.Path(archive.ManifestsName),
		Links:     r.savedLinks(),
		UsedFiles: r.UsedFiles,
		Overwrite: r.Conflict == claimdata.Overwrite,
	}
	if err := r.completeSaved(cfg.Saved, cfg.Links); err != nil {
		return fmt.Errorf("unpack the manifests: %w", err)
	}
	for _, path := range writable {
		cfg.Volumes = append(cfg.Volumes, r.places.All(path)...)
	}
	for _, v := range r.backup.AllVolumes() {
		cfg.Stored = append(cfg.Stored, r.places.All(v.Path)...)
	}

	var err error
	r.manifests, err = inplace.New(cfg)
	if err != nil {
		return err
	}
	r.done.LeftManifests, r.done.RemovedManifests = r.manifests.Left, r.manifests.Names(inplace.Remove)
	for _, name := range r.manifests.Left {
		offered := r.stage.Path(instance.RestoredManifests, name)
		if err := os.MkdirAll(filepath.Dir(offered), 0o700); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(cfg.Saved, name), offered); err != nil {
			return err
		}
	}
	return nil
}

// announceManifests says what a dry run would write in the manifest directory.
func (r *restoration) announceManifests() {
	if written := r.manifests.Names(inplace.WriteFile, inplace.MakeLink); len(written) > 0 {
		r.Progress.Step(r.done.Start.ManifestDir + ": it would get these files of the backup: " + brief.List(written, ", "))
	}
}

// savedLinks returns the target of each symlink that the backup's manifest directory had, by name. A copy of a node
// gets none, because they would lead to the original's files.
func (r *restoration) savedLinks() map[string]string {
	links := map[string]string{}
	if r.done.IsCopy {
		return links
	}
	for _, link := range r.backup.Links {
		if name, isBelow := fspath.Rel(string(link.Name), archive.ManifestsName); isBelow {
			links[name] = string(link.Target)
		}
	}
	if len(links) > 0 {
		return links
	}

	// The index of 0.12.0 has no links, but its node has recorded those through which it has read a volume.
	for path, target := range claimdata.OwnerLinks(r.stage.Path(instance.OwnerLinks)) {
		isOfVolume := slices.ContainsFunc(r.backup.AllVolumes(), func(v *claimdata.Volume) bool {
			return fspath.Within(v.Path, path) || fspath.Within(fspath.Real(v.Path), path)
		})
		for _, dir := range []string{r.backup.ManifestDir, fspath.Real(r.backup.ManifestDir)} {
			if name, isBelow := fspath.Rel(path, dir); isBelow && name != "." && isOfVolume {
				links[name] = target
			}
		}
	}
	return links
}

// completeSaved adds what the index says to the backup's manifest directory, whose files are in saved: its empty
// directories, the directories of its symlinks, and its permissions.
func (r *restoration) completeSaved(saved string, links map[string]string) (err error) {
	stage, err := os.OpenRoot(r.stage.Path())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stage.Close()) }()

	dirs := append([]archive.ExactName{archive.ManifestsName}, r.backup.EmptyDirs...)
	for name := range links {
		dirs = append(dirs, archive.ExactName(filepath.Join(archive.ManifestsName, filepath.Dir(name))))
	}
	for _, name := range dirs {
		if err := stage.MkdirAll(string(name), 0o700); err != nil {
			return err
		}
	}
	return r.setPermissions(saved)
}

// setPermissions gives the backup's manifest directory its owners, modes and ACLs, so that pods can read what they
// mount of it. The directory itself stays private unless the index says otherwise.
func (r *restoration) setPermissions(saved string) error {
	recorded := map[string]fileperm.Permissions{}
	for _, p := range r.backup.Permissions {
		recorded[string(p.Name)] = p.Permissions
	}
	return filepath.WalkDir(saved, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := archive.ManifestsName + strings.TrimPrefix(path, saved)
		p, isRecorded := recorded[name]
		switch {
		case isRecorded:
			err = fileperm.Set(path, p)
		case d.IsDir() && path != saved:
			err = os.Chmod(path, archive.UsualDirMode)
		}
		if errors.Is(err, fileperm.ErrNoACLs) {
			r.Progress.Step(fmt.Sprintf("Warning: cannot restore the ACL of %q, so pods may not be able to use it: %v", name, err))
			return nil
		}
		return err
	})
}

// throughLinks returns where a path will lead once the manifest directory has the backup's symlinks. That is the path
// itself unless one of those links, or its target, is missing now.
func (r *restoration) throughLinks(path string) string {
	for range len(r.manifests.Links) { // The bound ends a cycle.
		next := r.throughLink(path)
		if next == path {
			break
		}
		path = next
	}
	return path
}

func (r *restoration) throughLink(path string) string {
	for _, alias := range r.mounts.Aliases(fspath.Real(path)) {
		for link, target := range r.manifests.Links {
			if below, isBehind := fspath.Rel(alias, link); isBehind {
				return filepath.Join(target, below)
			}
		}
	}
	return path
}

// redirectVolumes points the backup's volumes at the targets of those symlinks, so that the plan finds a disk that has
// survived. A path whose disk the node knows to be unmounted stays as it is, and the plan rejects it.
func (r *restoration) redirectVolumes(gate *claimdata.Gate) {
	for _, v := range r.backup.AllVolumes() {
		target := r.throughLinks(v.Path)
		if v.Kind == claimdata.Directory || target == v.Path {
			continue
		}
		// Without its link, a path does not lead to its disk even if that is mounted.
		missing := gate.Disks.MissingAt(v.Path)
		if missing == nil || missing.State != presence.Unmounted || r.mounts.PointOf(fspath.Real(target)) == missing.Point {
			v.Path = target
		}
	}
}

// stillMissing returns those of some paths that the host will not have after the restore.
func (r *restoration) stillMissing(paths []string, plan *claimdata.Plan) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		return exists(path) || slices.ContainsFunc(r.places.All(r.throughLinks(path)), func(place string) bool {
			isEdited := slices.ContainsFunc(r.manifests.Edits, func(e inplace.Edit) bool { return fspath.Within(string(e.Path), place) })
			return exists(place) || isEdited || plan.Affects(place, "")
		})
	})
}
