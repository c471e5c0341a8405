package inspect

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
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

// groupAsNode returns the applications of a set that was read from paths, and the warnings about their names. A
// directory that stands for a subdirectory of the manifest directory is grouped and named like that one.
func groupAsNode(set manifestdir.Set, paths []string, l layout) ([]grouping.Application, []health.Problem) {
	places := map[string]string{} // by directory
	for i, root := range manifestdir.Roots(paths) {
		if root == filepath.Clean(paths[i]) {
			places[root] = l.placeOf(root, set.Documents)
		} else if abs, err := filepath.Abs(root); err == nil && places[root] == "" {
			places[root], _ = l.inManifestDir(abs)
		}
	}

	given := map[string]string{} // the name of each file in set, by its name on the node
	onNode := withNames(set, func(file string) string {
		name := file
		for _, root := range slices.Sorted(maps.Keys(places)) {
			relative, isInside := cutDir(file, root)
			moved := filepath.Join(places[root], relative)
			if isFree := given[moved] == "" || given[moved] == file; isInside && places[root] != "" && isFree {
				name = moved
			}
		}
		given[name] = file
		return name
	})
	onNode.Roots = slices.DeleteFunc(slices.Clone(set.Roots), func(root string) bool { return places[root] != "" })

	apps := grouping.Group(onNode)
	warnings := grouping.NameWarnings(apps)
	for i, p := range warnings {
		warnings[i].File = cmp.Or(given[p.File], p.File)
	}
	for _, app := range apps {
		for i, d := range app.Documents {
			app.Documents[i].File = given[d.File]
		}
		for i, file := range app.Invalid {
			app.Invalid[i] = given[file]
		}
	}
	return apps, warnings
}

// withDirectory returns the active set after a set, whose files have the node's names, has replaced a subdirectory.
func withDirectory(active, dir manifestdir.Set, place string) manifestdir.Set {
	_, others := splitReplaced(active.Documents, dir.Documents, place)
	return manifestdir.Set{Documents: slices.Concat(others, dir.Documents), Invalid: dir.Invalid, Roots: active.Roots}
}

// withFiles returns the active set after single files have replaced the documents of the same objects. All files
// in the result have the node's names.
func (l layout) withFiles(files manifestdir.Set) manifestdir.Set {
	set := manifestdir.Set{Documents: slices.Clone(l.active), Roots: l.roots}
	for _, d := range files.Documents {
		i := slices.IndexFunc(set.Documents, func(old manifest.Document) bool { return old.Key == d.Key })
		if i < 0 {
			d.File = l.nameOf(d.File, files.Documents)
			set.Documents = append(set.Documents, d)
			continue
		}
		d.File = set.Documents[i].File
		set.Documents[i] = d
	}
	for _, f := range files.Invalid {
		f.File = l.nameOf(f.File, files.Documents)
		set.Invalid = append(set.Invalid, f)
	}
	return set
}

// nameOf returns the node's name for a file that a command was given. docs include the file's documents. A file is
// a copy if the node has its known objects in one file. Any other file from outside the manifest directory would
// be placed at the top of that directory.
func (l layout) nameOf(file string, docs []manifest.Document) string {
	var originals []string
	for _, d := range docs {
		if old, isActive := rollout.Find(l.active, d.Key); isActive && d.File == file {
			originals = append(originals, old.File)
		}
	}
	if originals = slices.Compact(originals); len(originals) == 1 {
		return originals[0]
	}
	if dir, err := filepath.Abs(filepath.Dir(file)); err == nil {
		if place, isInside := l.inManifestDir(dir); isInside {
			return filepath.Join(place, filepath.Base(file))
		}
	}
	return filepath.Base(file)
}

// noteApplications sets the application of each change, and marks the changes that an invalid file holds. It
// returns the applications of after.
func noteApplications(changes []manifestdiff.Change, before, after manifestdir.Set) []control.Group {
	old, apps := grouping.Group(before), grouping.Group(after)
	names := map[string]string{} // by object
	heldBy := map[string][]string{}
	for _, app := range slices.Concat(old, apps) {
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
	groups := describeGroups(apps)
	for i, app := range apps {
		groups[i].Merged = mergedInto(app, old, apps)
	}
	return groups
}

// mergedInto returns the old applications that would become one of the new applications, if there are several.
func mergedInto(app grouping.Application, old, apps []grouping.Application) []string {
	var names []string
	for _, o := range old {
		continues := o.Name != app.Name && slices.ContainsFunc(apps, func(other grouping.Application) bool { return other.Name == o.Name })
		hasMoved := slices.ContainsFunc(o.Documents, func(d manifest.Document) bool {
			_, found := rollout.Find(app.Documents, d.Key)
			return found && (rollout.IsWorkload(d.Key) || helmchart.IsChart(d))
		})
		if hasMoved && !continues {
			names = append(names, o.Name)
		}
	}
	if len(names) < 2 {
		return nil
	}
	return names
}
