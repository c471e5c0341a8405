package claimdata

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// TrashesIn returns the trashes that a container would reach through a mount of the directory dir, as relative
// paths. The caller hides them. While no replaced data is retained, TrashesIn does not touch dir. It never
// touches another volume, whose filesystem may hang.
//
// A running container needs no such check: a trash is created only by a replacement of data that the container
// would see too, which restarts it.
func (g *Gate) TrashesIn(dir string) (found []string) {
	entries, _ := g.undoLog().Read() // A damaged log must not keep a pod from its data.
	if len(entries) == 0 {
		return nil
	}
	dir = g.mounts().Resolve(filepath.Clean(dir))

	isShown := func(trash string) bool { return trash != dir && fspath.Within(trash, dir) && shows(dir, trash) }
	add := func(trash string) {
		relative, _ := fspath.Rel(trash, dir)
		if info, err := os.Lstat(trash); err == nil && info.IsDir() && !slices.Contains(found, relative) {
			found = append(found, relative)
		}
	}

	for _, e := range entries {
		trashes := trashesOf(e, e.Path)
		if fspath.Within(e.Path, "/dev") {
			trashes = mountedTrashes(e) // It inspects e.Path.
		}
		// The directory of a claim is a bind mount, whose path is in no entry.
		for _, trash := range append(trashes, fstrash.Trash(dir)) {
			// A directory of that name without the entry's data is the pod's own.
			if isShown(trash.Dir()) && len(trash.PathsOf([]string{e.Name()})) > 0 {
				add(trash.Dir())
			}
		}
		if e.Pool == "" {
			continue
		}
		if trash := g.mounts().Resolve(dirpool.Pool(e.Pool).TrashDir()); isShown(trash) {
			add(trash)
		}
	}
	return found
}
