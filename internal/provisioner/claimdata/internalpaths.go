package claimdata

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
)

// A pod can create files with the names of a stage or a trash, and those files are its data like any other. So
// only the node's own records say which paths in a volume are internal.

// internalPaths returns the stages and trashes in a directory and below it, as relative paths. A committed stage
// is not among them, because it has a part of the data. The function touches nothing outside dir.
func (g *Gate) internalPaths(dir string) (paths []string) {
	entries, _ := g.undoLog().Read() // Without the log, a backup includes the trash.
	records := g.stageRecords()

	tops := []string{dir}
	for _, e := range entries {
		tops = append(tops, e.Top, e.Path)
	}
	for _, r := range records {
		tops = append(tops, r.Path)
	}
	slices.Sort(tops)

	mounts := g.mounts()
	for _, top := range slices.Compact(tops) {
		relative, inside := fspath.Rel(top, dir)
		if !inside || (top != dir && mounts.RemotePointOf(top) != mounts.RemotePointOf(dir)) {
			continue
		}
		found := retainedIn(top, entries)
		for _, r := range records {
			if name := r.id.Find(top); name != "" && !r.id.IsCommitted(top) {
				found = append(found, name)
			}
		}
		for _, path := range found {
			paths = append(paths, filepath.Join(relative, path))
		}
	}
	return paths
}

// trashPaths returns the paths of the replaced data that the trash of the directory top retains, relative to top.
func (g *Gate) trashPaths(top string) []string {
	entries, _ := g.undoLog().Read() // Without the log, no trash is known.
	return retainedIn(top, entries)
}

func retainedIn(top string, entries undolog.Entries) []string {
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return fstrash.Trash(top).PathsOf(names)
}

// dataTree returns the tree at dir without its internal paths, and without the paths in foreign.
func (g *Gate) dataTree(dir string, foreign ...string) treetar.Tree {
	return treetar.Tree{Dir: dir, Foreign: foreign, Internal: g.internalPaths(dir)}
}

// hasData is [presence.Config.HasData].
func (g *Gate) hasData(dir string) bool {
	tree := g.dataTree(dir)
	if !g.isSwapping(dir) {
		// A stage without a record is no proof either that a new disk has the volume's data.
		tree.Internal = append(tree.Internal, treetar.StageName)
	}
	empty, err := treetar.IsEmpty(tree)
	return !empty && !errors.Is(err, fs.ErrNotExist)
}
