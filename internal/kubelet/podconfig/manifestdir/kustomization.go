package manifestdir

import (
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

const kustomizationFile = "kustomization.yaml"

func kustomizationFiles() []string {
	return []string{kustomizationFile, "kustomization.yml", "Kustomization"}
}

// IsKustomization reports whether a path, or the file of a document, names a kustomization file.
func IsKustomization(file string) bool {
	return slices.Contains(kustomizationFiles(), filepath.Base(strings.TrimPrefix(file, RevisionPrefix)))
}

// isIn reports whether a name is below a directory of its source. The top of the source has all names.
func isIn(name, dir string) bool { return dir == "" || dir == "." || fspath.Below(name, dir) }

// readKustomization reads a directory that has a kustomization. It reports false
// for any other.
func (w *walk) readKustomization(dir string, entries []fs.DirEntry, depth int) bool {
	if w.kustomize == nil {
		return false
	}
	i := slices.IndexFunc(entries, func(e fs.DirEntry) bool { return IsKustomization(e.Name()) })
	if i < 0 {
		return w.awaitKustomization(dir)
	}
	name := filepath.Join(dir, entries[i].Name())

	root, _ := filepath.Abs(filepath.Join(w.dir, dir)) // the build reports a path that does not resolve
	root = resolve(root)
	b := w.buildCache[dir]
	if b == nil || !b.reusableFor(root, name) {
		var parts map[string]*build
		if b != nil {
			parts = b.parts
		}
		b = &build{scanner: w.scanner, dir: dir, name: name, root: root, top: depth == 0, inputs: map[string]fingerprint{}}
		b.run(parts)
	}

	if b.ok() {
		w.findUnlisted(b, dir, root, entries, depth)
	}
	w.addBuild(b)
	return true
}

// awaitKustomization reports whether the kustomization file of dir disappeared less
// than the settle time ago, and then marks its build as unfinished. Reading the
// directory file by file while an editor or git replaces the file would apply
// objects without their patches.
func (w *walk) awaitKustomization(dir string) bool {
	b := w.buildCache[dir]
	if b == nil {
		return false
	}
	if b.missingSince.IsZero() {
		b.missingSince = time.Now()
	}
	b.wait = w.settle - time.Since(b.missingSince)
	if b.wait <= 0 {
		return false
	}
	b.markUnfinished()
	w.addBuild(b)
	return true
}

// addBuild adds a build to the scan and watches its inputs.
func (w *walk) addBuild(b *build) {
	w.builds[b.dir] = b
	if errors.Is(b.readErr, syscall.EIO) || errors.Is(b.readErr, syscall.ESTALE) {
		w.readError = true
	}
	if b.wait > 0 {
		w.rescanWithin(b.wait)
	}
	for path := range b.inputs {
		w.inputs[path] = true
		if real, err := filepath.EvalSymlinks(path); err != nil || real != path {
			w.follow(path)
		} else if !fspath.Within(b.root, path) { // the root is watched already
			w.watch[filepath.Dir(path)] = true
		}
	}
}

// resolveBuilds adds the files of the builds to the scan, except for bases.
func (w *walk) resolveBuilds() {
	all := slices.Collect(maps.Values(w.builds))
	slices.SortFunc(all, func(a, b *build) int { return strings.Compare(a.dir, b.dir) })
	var bases []string
	for _, b := range all {
		isBase := slices.ContainsFunc(all, func(o *build) bool { return slices.Contains(o.bases, b.root) })
		if isBase {
			continue // only top-level builds count, so that a cycle hides nothing
		}
		bases = append(bases, b.bases...)
		// A failed build may not have reached its bases, so the known bases are retained.
		if !b.ok() {
			for _, root := range w.bases {
				if root != b.root {
					bases = append(bases, root)
				}
			}
		}
	}
	slices.Sort(bases)
	w.bases = slices.Compact(bases)

	for _, b := range all {
		if slices.Contains(w.bases, b.root) {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(b.files)) {
			f := b.files[name]
			if !f.generated {
				w.lost = append(w.lost, lostDir{dir: filepath.Dir(name), cause: name})
			}
			w.files[name] = f.merge(w.files[name])
		}
	}
}

// merge combines the results of two builds that gather the same directory.
func (f file) merge(other file) file {
	documents := slices.Concat(other.documents, f.documents)
	if other.broken() {
		f = other
	}
	f.documents = documents
	return f
}
