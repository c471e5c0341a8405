package nodestate

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
)

// A lister adds the files of directories to a State. It follows symlinks, as the directories' consumers do.
//
// Owners who come from Compose keep data next to their manifests. Of such data, only the files that the node uses are
// listed: in a volume, which has backups of its own, in an excluded directory, and behind a symlink, which may lead to
// a whole library. A lister that misses a volume only makes the backup larger.
type lister struct {
	*State
	Options

	// volumes are the real paths of the directories that are volumes, and excluded are those of all that is excluded.
	volumes, excluded sets.Set[string]
	// volumeLinks are the symlinks through which pods reach their volumes.
	volumeLinks sets.Set[string]
	// used returns the entries that the node uses or passes through, by their paths in real directories.
	used func() (sets.Set[string], error)
}

// addNodeFiles lists the files of one of the node's own directories, with the prefix name.
func (s *State) addNodeFiles(dir, name string, options Options) error {
	l := lister{State: s, Options: options, used: func() (sets.Set[string], error) { return nil, nil }}
	return l.addTree(place{name: name, path: fspath.Real(dir)})
}

// addManifests lists the files of the manifest directory, with the prefix name.
func (s *State) addManifests(dir, name string, options Options) error {
	l := newLister(s, options, dir)
	top := place{name: name, path: fspath.Real(dir), onlyUsed: s.Coverage.Excludes(dir)}
	if info, err := os.Stat(top.path); err == nil {
		if err := l.addPermission(top, info); err != nil {
			return err
		}
	}

	// A library is known only by its size, so a second listing omits those that the first has found.
	before := *s
	if err := l.addTree(top); err != nil {
		return err
	}
	libraries, err := l.libraries(s.Files[len(before.Files):], top.path)
	if err != nil || len(libraries) == 0 {
		return err
	}
	*s = before
	for _, path := range slices.Sorted(maps.Keys(libraries)) {
		l.excluded.Insert(path)
		s.Coverage.Gaps = append(s.Coverage.Gaps, coverage.SizeGap(path, coverage.Library, libraries[path]))
	}
	return l.addTree(top)
}

func newLister(s *State, options Options, manifests string) lister {
	l := lister{State: s, Options: options, volumes: sets.New[string](), excluded: sets.New[string](), volumeLinks: sets.New[string]()}
	places := s.Coverage.Places
	for _, path := range slices.Concat(s.Host.Writable, s.Objects.WritablePaths()) {
		l.volumes.Insert(places.All(path)...)
		l.volumeLinks.Insert(places.Links(path)...)
	}
	for _, t := range s.Coverage.Targets {
		l.volumes.Insert(places.All(t.Path)...)
		if t.IsExcluded() {
			l.excluded.Insert(places.All(t.Path)...)
		}
	}

	l.used = sync.OnceValues(func() (sets.Set[string], error) {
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
	return l
}

// libraries returns the size of each largest directory without manifests that has too much data. A single file counts
// like a directory. top is the real path of the manifest directory.
func (l lister) libraries(files []File, top string) (map[string]int64, error) {
	var total int64
	for _, f := range files {
		total += f.size
	}
	if total <= coverage.MaxUnaskedBytes {
		return nil, nil
	}
	used, err := l.used()
	if err != nil {
		return nil, err
	}

	sizes := map[string]int64{}
	for _, f := range files {
		outermost := f.Path
		for dir := filepath.Dir(f.Path); fspath.Below(dir, top) && !used.Has(dir); dir = filepath.Dir(dir) {
			outermost = dir
		}
		sizes[outermost] += f.size
	}
	maps.DeleteFunc(sizes, func(path string, size int64) bool { return size <= coverage.MaxUnaskedBytes || used.Has(path) })
	return sizes, nil
}

// inRealDir resolves the symlinks in a path, apart from its last element.
func inRealDir(path string) string {
	return filepath.Join(fspath.Real(filepath.Dir(path)), filepath.Base(path))
}

// A place is a file or directory that a lister has reached.
type place struct {
	name     string   // in the backup
	path     string   // its path in a real directory
	links    []string // the paths of the symlinks that have led to it
	onlyUsed bool     // it is in a volume, excluded, or behind a symlink
}

func (p place) isBelowManifests() bool { return fspath.Below(p.name, archive.ManifestsName) }

func (l lister) addTree(top place) error {
	if err := l.addDir(top); err != nil {
		return fmt.Errorf("read %s: %w", top.path, err)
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
		p.path = filepath.Join(dir.path, e.Name())
		if err := l.addEntry(p, e); err != nil {
			return err
		}
	}
	return nil
}

func (l lister) addEntry(p place, e fs.DirEntry) error {
	p.onlyUsed = p.onlyUsed || (e.IsDir() && l.volumes.Has(p.path)) || l.excluded.Has(p.path)
	isLink := e.Type() == fs.ModeSymlink
	isIgnoreFile := e.Name() == manifestdir.IgnoreFile && e.Type().IsRegular()
	// A link in a volume is a part of that volume's data.
	isOwnersLink := isLink && len(p.links) > 0 && l.volumeLinks.Has(p.path) && !l.isInVolume(p.path)
	if p.onlyUsed && !isIgnoreFile && !isOwnersLink {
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

	if target, err := os.Readlink(p.path); isLink && err == nil && p.isBelowManifests() {
		l.Index.Links = append(l.Index.Links, archive.Link{Name: archive.ExactName(p.name), Target: archive.ExactName(target)})
	}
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
		l.Files = append(l.Files, File{Name: p.name, Path: p.path, size: info.Size()})
	}
	return nil
}

func (l lister) isInVolume(path string) bool {
	return slices.ContainsFunc(l.volumes.UnsortedList(), func(dir string) bool { return fspath.Below(path, dir) })
}

// addPermission records the permissions of an entry, if a restore would otherwise change them.
func (l lister) addPermission(entry place, info fs.FileInfo) error {
	p, err := fileperm.Read(entry.path, info)
	if err != nil {
		return err
	}
	if !entry.isBelowManifests() || !p.IsOnlyOf(0, 0) || info.IsDir() && p.Mode != archive.UsualDirMode {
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
		return nil // It leads to a directory above it, whose files are listed there.
	case l.volumes.Has(target.path) && !used.Has(link.path):
		return nil
	case !used.Has(link.path):
		l.Omit(link.path, "it is a symlink to a directory from which the node reads no manifest, so the backup has only the link")
		return nil
	case !link.onlyUsed:
		l.Omit(link.path, "it is a symlink, so the backup has only the files that the node reads there")
	}
	return l.addDir(target)
}
