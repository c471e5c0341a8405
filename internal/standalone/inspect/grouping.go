package inspect

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// describeGroups never returns nil.
func describeGroups(apps []grouping.Application) []control.Group {
	groups := make([]control.Group, len(apps))
	for i, app := range apps {
		group := control.Group{Name: app.Name, HeldBy: app.Invalid}
		for _, d := range app.Documents {
			group.Files = append(group.Files, d.File)
			group.Objects = append(group.Objects, d.Key.String())
		}
		slices.Sort(group.Files)
		group.Files = slices.Compact(group.Files)
		groups[i] = group
	}
	return groups
}

// groupAsNode returns the applications of a set. A subdirectory of the manifest directory is one unit, as on the
// node, although it has been read like a manifest directory of its own.
func groupAsNode(set manifestdir.Set, manifestDir string) []grouping.Application {
	isSubdirectory := func(root string) bool {
		path, err := filepath.Abs(root)
		return err == nil && manifestDir != "" && strings.HasPrefix(instance.RealPath(path), instance.RealPath(manifestDir)+"/")
	}
	isWorkingDir := slices.Equal(slices.Compact(slices.Clone(set.Roots)), []string{"."})
	if dir, err := filepath.Abs("."); err == nil && isWorkingDir && isSubdirectory(".") {
		set = withPrefix(set, filepath.Join("..", filepath.Base(dir))) // "." would not name an application
	}
	set.Roots = slices.DeleteFunc(slices.Clone(set.Roots), isSubdirectory)
	return grouping.Group(set)
}

// withPrefix returns the valid and invalid files of a set, with a directory before each name.
func withPrefix(set manifestdir.Set, dir string) (moved manifestdir.Set) {
	for _, d := range set.Documents {
		d.File = filepath.Join(dir, d.File)
		moved.Documents = append(moved.Documents, d)
	}
	for _, f := range set.Invalid {
		f.File = filepath.Join(dir, f.File)
		moved.Invalid = append(moved.Invalid, f)
	}
	return moved
}

// withFiles returns the active set after single files have replaced the documents of the same objects. Their
// other documents are placed at the top of the manifest directory.
func withFiles(active, files manifestdir.Set) manifestdir.Set {
	set := manifestdir.Set{Documents: slices.Clone(active.Documents), Roots: active.Roots}
	for _, d := range files.Documents {
		i := slices.IndexFunc(set.Documents, func(old manifest.Document) bool { return old.Key == d.Key })
		if i < 0 {
			d.File = filepath.Base(d.File)
			set.Documents = append(set.Documents, d)
			continue
		}
		d.File = set.Documents[i].File
		set.Documents[i] = d
	}
	for _, f := range files.Invalid {
		f.File = filepath.Base(f.File)
		set.Invalid = append(set.Invalid, f)
	}
	return set
}

// noteApplications sets the application of each change, and marks the changes that an invalid file holds. It
// returns the applications of after.
func noteApplications(changes []manifestdiff.Change, before, after manifestdir.Set) []control.Group {
	apps := grouping.Group(after)
	names := map[string]string{} // by object
	heldBy := map[string][]string{}
	for _, app := range slices.Concat(grouping.Group(before), apps) {
		heldBy[app.Name] = app.Invalid
		for _, d := range app.Documents {
			names[d.Key.String()] = app.Name
		}
	}

	for i := range changes {
		c := &changes[i]
		c.Application = names[c.Object]
		invalid := heldBy[c.Application]
		if len(invalid) == 0 || c.Action == manifestdiff.Unchanged || c.Action == manifestdiff.Keep {
			continue
		}
		effect := "not applied until you correct " + strings.Join(invalid, ", ")
		if c.Effect != "" {
			effect += "; after that, " + c.Effect
		}
		c.Effect = effect
	}
	return describeGroups(apps)
}
