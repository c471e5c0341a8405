package claimdata

import (
	"os"
	"path/filepath"
	"slices"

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
	dir = resolveIfLocal(filepath.Clean(dir))

	// The directory of a claim is a bind mount, whose path is in no entry.
	candidates := []string{fstrash.Trash(dir).Dir()}
	for _, e := range entries {
		trashes := trashesOf(e, e.Path)
		if within(e.Path, "/dev") {
			trashes = mountedTrashes(e) // It inspects e.Path.
		}
		for _, trash := range trashes {
			candidates = append(candidates, trash.Dir())
		}
		if e.Pool != "" {
			candidates = append(candidates, resolveIfLocal(dirpool.Pool(e.Pool).TrashDir()))
		}
	}

	for _, trash := range candidates {
		relative, inside := below(trash, dir)
		if !inside || relative == "." || !shows(dir, trash) || slices.Contains(found, relative) {
			continue
		}
		if info, err := os.Lstat(trash); err == nil && info.IsDir() {
			found = append(found, relative)
		}
	}
	return found
}
