package nodestate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
)

// A lister adds the files of directories to a State. It follows symlinks, as the directories' consumers do.
//
// Owners who come from Compose keep data next to their manifests. So of a pod's volume, which has backups of its own,
// and of the target of a symlink, which may have a whole library, only the files that the node uses are listed.
type lister struct {
	*State
	Options

	// volumes are the real paths of the directories that pods can write.
	volumes []string
	// used returns the entries that the node uses or passes through, by their paths in real directories.
	used func() (sets.Set[string], error)
}

func newLister(s *State, options Options, manifests string) (lister, error) {
	volumes, err := ResolveVolumes(s.Host.Writable)
	if err != nil {
		return lister{}, err
	}
	used := sync.OnceValues(func() (sets.Set[string], error) {
		paths, err := options.UsedFiles(manifests)
		passed, entries := sets.New[string](), sets.New[string]()
		for _, path := range paths {
			for ; !passed.Has(path); path = filepath.Dir(path) {
				passed.Insert(path)
				entries.Insert(inRealDir(path))
			}
		}
		return entries, err
	})
	return lister{State: s, Options: options, volumes: volumes, used: used}, nil
}

// inRealDir resolves the symlinks in a path, apart from its last element.
func inRealDir(path string) string {
	return filepath.Join(fspath.Real(filepath.Dir(path)), filepath.Base(path))
}

// A place is a file or directory that a lister has reached.
type place struct {
	name     string   // in the backup
	given    string   // its path as it was reached
	path     string   // its path in a real directory
	links    []string // the paths of the symlinks that have led to it
	onlyUsed bool     // it is in a volume or behind a symlink
}

func (p place) isBelowManifests() bool { return fspath.Below(p.name, archive.ManifestsName) }

// addTree lists the files under dir, with the prefix name.
func (l lister) addTree(dir, name string) error {
	if err := l.addDir(place{name: name, given: dir, path: fspath.Real(dir)}); err != nil {
		return fmt.Errorf("read %s: %w", dir, err)
	}
	return nil
}

func (l lister) addDir(dir place) error {
	entries, err := os.ReadDir(dir.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if len(entries) == 0 && dir.isBelowManifests() && !dir.onlyUsed {
		l.Index.EmptyDirs = append(l.Index.EmptyDirs, archive.ExactName(dir.name))
	}
	for _, e := range entries {
		p := dir
		p.name = filepath.Join(dir.name, e.Name())
		p.given = filepath.Join(dir.given, e.Name())
		p.path = filepath.Join(dir.path, e.Name())
		if err := l.addEntry(p, e); err != nil {
			return err
		}
	}
	return nil
}

func (l lister) addEntry(p place, e fs.DirEntry) error {
	isVolume := slices.Contains(l.volumes, p.path) || slices.Contains(l.Host.Writable, p.given)
	p.onlyUsed = p.onlyUsed || e.IsDir() && isVolume
	isIgnoreFile := e.Name() == manifestdir.IgnoreFile && e.Type().IsRegular()
	if p.onlyUsed && !isIgnoreFile {
		if used, err := l.used(); err != nil || !used.Has(p.path) {
			return err
		}
	}
	if e.Name() == fstrash.Name {
		return nil // A disk that is mounted here has the replaced data of its volumes.
	}
	if l.OmitGit && e.Name() == archive.GitDir {
		l.Omit(p.path, "snapshots omit git's own files, and a restore leaves them in place")
		return nil
	}

	isLink := e.Type() == fs.ModeSymlink
	info, err := os.Stat(p.path)
	if err == nil && p.isBelowManifests() {
		err = l.addPermission(p, info)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist) && isLink:
		l.Omit(p.path, "it is a dangling symlink")
	case errors.Is(err, fs.ErrNotExist):
		// The entry was the temporary file of a concurrent write.
	case err != nil:
		return err
	case info.IsDir() && isLink:
		return l.addLink(p)
	case info.IsDir():
		return l.addDir(p)
	case strings.HasPrefix(e.Name(), tempfile.Prefix):
		// A backup does not contain its own temporary files.
	case !info.Mode().IsRegular():
		l.Omit(p.path, "it is not a regular file")
	case slices.Contains(l.Backups, p.path):
		l.Omit(p.path, "it is a backup")
	default:
		l.Files = append(l.Files, File{Name: p.name, Path: p.path})
	}
	return nil
}

// addPermission records the permissions of an entry, if a restore would otherwise change them.
func (l lister) addPermission(entry place, info fs.FileInfo) error {
	p, err := fileperm.Read(entry.path, info)
	if err != nil {
		return err
	}
	if !p.IsOnlyOf(0, 0) || info.IsDir() && p.Mode != archive.UsualDirMode {
		l.Index.Permissions = append(l.Index.Permissions, archive.Permission{Name: archive.ExactName(entry.name), Permissions: p})
	}
	return nil
}

// addLink is addDir for a symlink to a directory.
func (l lister) addLink(link place) error {
	target := link
	target.path = fspath.Real(link.path)
	target.links = append(slices.Clip(link.links), link.path)
	target.onlyUsed = true

	used, err := l.used()
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(target.links, func(followed string) bool { return fspath.Within(followed, target.path) }):
		l.Omit(link.path, "it is a symlink to a directory above it")
		return nil
	case !used.Has(link.path):
		l.Omit(link.path, "it is a symlink to a directory from which the node reads no manifest")
		return nil
	case !link.onlyUsed:
		l.Omit(link.path, "it is a symlink, so the backup has only the files that the node reads there")
	}
	return l.addDir(target)
}
