package coverage

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A Tree is a host directory that is stored together with directories inside it, so that a restore keeps the hard
// links between them. A media server links /data/downloads/film to /data/library/film, and needs the space once.
type Tree struct {
	Outer Target
	Inner []Target
	// Mode is the strictest mode of the directories.
	Mode string
}

// Trees returns the trees among targets that have been surveyed without an error. A directory joins the directory
// around it if both are on one filesystem, and if the operator has given both the same mode.
//
// Directories with the default mode join only if they have hard links to keep. A file manager that mounts /srv would
// otherwise tie all applications to one pause, and to one failure.
func (c Coverage) Trees(surveyed []Target) (trees []Tree) {
	dirs := slices.DeleteFunc(slices.Clone(surveyed), func(t Target) bool { return IsClaim(t.Claim) || t.Kind != claimdata.Path })
	slices.SortFunc(dirs, func(a, b Target) int { return cmp.Compare(b.Path, a.Path) })

	// The order puts each directory before those above it, so a tree is complete when its outer directory is reached.
	joined := map[string][]Target{}
	for i, t := range dirs {
		members := append([]Target{t}, joined[t.Path]...)
		slices.SortFunc(members, func(a, b Target) int { return cmp.Compare(a.Path, b.Path) })
		above := slices.IndexFunc(dirs[i+1:], func(outer Target) bool { return fspath.Below(t.Path, outer.Path) })
		switch {
		case above >= 0 && c.joins(members, dirs[i+1+above]):
			outer := dirs[i+1+above].Path
			joined[outer] = append(joined[outer], members...)
		case len(members) > 1:
			strictest := slices.MinFunc(members, func(a, b Target) int { return cmp.Compare(rank(a.Mode), rank(b.Mode)) })
			trees = append(trees, Tree{Outer: t, Inner: members[1:], Mode: strictest.Mode})
		}
	}
	return trees
}

// joins reports whether a directory, which is the first of members, and those that have joined it become a part of outer.
func (c Coverage) joins(members []Target, outer Target) bool {
	inner := members[0]
	relative, _ := fspath.Rel(inner.Path, outer.Path)
	innerPoint, _ := c.host.MountPoint(inner.Path)
	outerPoint, _ := c.host.MountPoint(outer.Path)
	isBehindOmission := slices.ContainsFunc(outer.Uncovered, func(omitted string) bool { return fspath.Below(relative, omitted) })

	switch {
	case innerPoint != outerPoint, inner.real != filepath.Join(outer.real, relative), isBehindOmission, outer.excludes(inner.Path):
		return false
	case inner.IsChosen() && outer.IsChosen():
		return inner.Mode == outer.Mode
	default:
		return slices.ContainsFunc(members, func(t Target) bool { return t.SharesFiles })
	}
}

// Join makes the volume of the outer directory include the inner ones. The caller then surveys that volume again.
func (t Tree) Join() {
	members := append([]Target{t.Outer}, t.Inner...)

	// The innermost directory decides what is omitted of it. Members are sorted, so each later one overrides.
	omitted := sets.New[string]()
	for _, m := range members {
		maps.DeleteFunc(omitted, func(path string, _ sets.Empty) bool { return fspath.Within(path, m.Path) })
		for _, relative := range m.Uncovered {
			omitted.Insert(filepath.Join(m.Path, relative))
		}
	}

	for _, m := range members {
		var uncovered []string
		for _, path := range sets.List(omitted) {
			if relative, isInside := fspath.Rel(path, m.Path); isInside {
				uncovered = append(uncovered, relative)
			}
		}
		m.Omit(uncovered)
	}
	for _, inner := range t.Inner {
		inner.Relative, _ = fspath.Rel(inner.Path, t.Outer.Path)
		t.Outer.Inner = append(t.Outer.Inner, inner.Volume)
	}
}
