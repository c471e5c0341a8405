package inspect

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A layout is what is known of a node's files. Each field may be empty.
type layout struct {
	manifestDir string
	// active are the documents that the node has read, and roots are as in [manifestdir.Set].
	active []manifest.Document
	roots  []string
}

// placeOf returns the node's name for a directory that a command was given, such as "blog" or "git:apps/blog". It
// returns "" if the directory stands for the whole manifest directory. docs may have been read from it.
func (l layout) placeOf(dir string, docs []manifest.Document) string {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return ""
	}
	if place, isInside := l.inManifestDir(abs); isInside {
		return place
	}
	name := filepath.Base(abs)
	docs = renamed(manifestdir.Set{Documents: inside(docs, dir)}, dir, ".").Documents

	// A copy has objects in the same files as the node.
	switch places := l.placesOfCopies(name, docs); {
	case len(places) == 1 && !l.isTop(places[0]):
		return places[0]
	case len(places) > 0:
		return ""
	}

	// A new directory is an application's, unless it looks like a manifest directory.
	_, errGit := os.Stat(filepath.Join(dir, ".git"))
	hasSubdirectories := slices.ContainsFunc(docs, func(d manifest.Document) bool { return path.Dir(d.File) != "." })
	hasApplication := slices.ContainsFunc(docs, func(d manifest.Document) bool { return !rollout.IsStaticPod(d.Key) })
	switch {
	case len(inside(l.active, name)) > 0:
		return name
	case errGit == nil, hasSubdirectories, !hasApplication, strings.Contains(name, "manifests"), name == filepath.Base(l.manifestDir):
		return ""
	default:
		return name
	}
}

// inManifestDir returns the name of an absolute path in the manifest directory, which is "" for that directory itself.
func (l layout) inManifestDir(abs string) (name string, isInside bool) {
	if l.manifestDir == "" {
		return "", false
	}
	name, isInside = fspath.Rel(fspath.Real(abs), fspath.Real(l.manifestDir))
	if name == "." {
		name = ""
	}
	return name, isInside
}

// placesOfCopies returns the node's directories in which documents are in files of the same relative names.
// name is that of the directory that they were read from.
func (l layout) placesOfCopies(name string, docs []manifest.Document) []string {
	places := sets.New[string]()
	for _, d := range docs {
		old, isActive := rollout.Find(l.active, d.Key)
		prefix, hasSameName := strings.CutSuffix(old.File, d.File)
		// The file blog.yaml may be about to move into a directory blog.
		isOwnFile := prefix == "" && strings.TrimSuffix(d.File, path.Ext(d.File)) == name
		if isActive && hasSameName && !isOwnFile && (l.isTop(prefix) || strings.HasSuffix(prefix, "/")) {
			places.Insert(strings.TrimSuffix(prefix, "/"))
		}
	}
	return sets.List(places)
}

// isTop reports whether a directory of the node is at the top of a source.
func (l layout) isTop(dir string) bool {
	return dir == "" || dir == manifestdir.RevisionPrefix || slices.Contains(l.roots, dir)
}

// cutDir returns the name of a file relative to a directory, and whether it is below that directory.
func cutDir(file, dir string) (string, bool) {
	name, ok := fspath.Rel(file, cmp.Or(dir, "."))
	return name, ok && name != "."
}

// inside returns the documents whose files are below a directory.
func inside(docs []manifest.Document, dir string) []manifest.Document {
	return slices.DeleteFunc(slices.Clone(docs), func(d manifest.Document) bool {
		_, isInside := cutDir(d.File, dir)
		return !isInside
	})
}

// renamed returns a set in which the valid and invalid files below one directory are below another.
func renamed(set manifestdir.Set, from, to string) manifestdir.Set {
	return withNames(set, func(file string) string {
		if name, isInside := cutDir(file, from); isInside {
			return filepath.Join(to, name)
		}
		return file
	})
}

func withNames(set manifestdir.Set, rename func(string) string) manifestdir.Set {
	set.Documents = slices.Clone(set.Documents)
	for i, d := range set.Documents {
		set.Documents[i].File = rename(d.File)
	}
	set.Invalid = slices.Clone(set.Invalid)
	for i, f := range set.Invalid {
		set.Invalid[i].File = rename(f.File)
	}
	return set
}
