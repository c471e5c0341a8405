package manifestdir

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An unlistedFile is a manifest or a kustomization in or below the directory of a kustomization that does
// not use it. It is reported but not applied, because removing a line from the resources of a
// kustomization is the usual way to turn an application off.
type unlistedFile struct {
	name string // relative to the manifest directory
	path string // absolute
}

// findUnlisted records the files in and below dir that a build has not read. path is dir as an absolute
// path. A directory with an unlisted kustomization is represented by that file alone.
func (w *walk) findUnlisted(b *build, dir, path string, entries []fs.DirEntry, depth int) {
	isUsed := func(e fs.DirEntry) bool {
		_, used := b.inputs[filepath.Join(path, e.Name())]
		return used
	}
	if i := slices.IndexFunc(entries, func(e fs.DirEntry) bool { return IsKustomization(e.Name()) && !isUsed(e) }); i >= 0 {
		entries = entries[i : i+1]
	}

	for _, e := range entries {
		f := unlistedFile{name: filepath.Join(dir, e.Name()), path: filepath.Join(path, e.Name())}
		if strings.HasPrefix(e.Name(), ".") || excludes(w.patterns, f.name, e.IsDir()) {
			continue
		}
		if e.IsDir() {
			w.findUnlistedBelow(b, f.name, f.path, depth+1)
		} else if !isUsed(e) && (manifest.IsManifest(e.Name()) || IsKustomization(e.Name())) {
			w.unlisted = append(w.unlisted, f)
		}
	}
}

// findUnlistedBelow is findUnlisted for a subdirectory. It skips what it cannot read, since no object
// depends on the result.
func (w *walk) findUnlistedBelow(b *build, dir, path string, depth int) {
	entries, err := w.fsys.ReadDir(path)
	if err != nil || depth > maxDepth {
		return
	}
	w.watch[path] = true

	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == IgnoreFile }) {
		defer func(outer []pattern) { w.patterns = outer }(w.patterns)
		if w.readIgnoreFile(dir) != nil {
			return
		}
	}
	w.findUnlisted(b, dir, path, entries, depth)
}

// ignoreUnlisted reports the unlisted files that no other build or path has read either.
func (w *walk) ignoreUnlisted() {
	for _, f := range w.unlisted {
		if !w.has(f.path) && !w.has(f.name) {
			w.ignored = append(w.ignored, f.name)
		}
	}
}
