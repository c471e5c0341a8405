package manifestdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"sigs.k8s.io/yaml"
)

// A list is a kustomization that only names directories. A part is the build of one of those directories, through
// the lists that lead to it, as if they named nothing else. Parts are cached, so an edit costs one directory.
// The whole kustomization is built instead if a part is broken, or if the parts are not [independent].

// A route leads from the root of a build to the directory of a part. It is zero for a whole build.
type route struct {
	lists []layer
	dir   string
}

// id identifies a route, with all that [inclusionOf] reads of its lists.
func (r route) id() string {
	id := []byte(r.dir)
	for _, l := range r.lists {
		id = fmt.Append(id, "\x00", l.path, len(l.dirs) > 1)
	}
	return string(id)
}

// listIn returns the list in a directory, and a kustomization that names only the next directory of the route.
func (r route) listIn(dir string) (l layer, text []byte, found bool) {
	i := slices.IndexFunc(r.lists, func(l layer) bool { return l.dir() == dir })
	if i < 0 {
		return layer{}, nil, false
	}
	next := r.dir
	if i+1 < len(r.lists) {
		next = r.lists[i+1].dir()
	}
	name, _ := filepath.Rel(dir, next) // both are absolute
	return r.lists[i], fmt.Appendf(nil, "resources: [%q]\n", name), true
}

// runParts builds a list from its parts, and reports whether that gives the result of a whole build. It reuses the
// cached parts that are current.
func (b *build) runParts(cached map[string]*build) bool {
	root, isList := b.readList(b.root)
	if !isList {
		return false
	}
	b.parts = map[string]*build{}
	parts := b.partsOf([]layer{root}, cached)

	all := make([]names, len(parts))
	for i, p := range parts {
		if !p.ok() {
			return false
		}
		all[i] = p.names
	}
	if !independent(all) {
		return false
	}

	for _, p := range parts {
		for name, f := range p.files {
			b.files[name] = f.merge(b.files[name])
		}
		for path, version := range p.inputs {
			b.record(path, version) // parts may share a base
		}
		b.bases = append(b.bases, p.bases...)
		b.racy = b.racy || p.racy
	}
	return true
}

// partsOf returns the parts below the last of some lists, each of which names the next.
func (b *build) partsOf(lists []layer, cached map[string]*build) []*build {
	var parts []*build
	for _, dir := range lists[len(lists)-1].dirs {
		r := route{lists, dir}
		p := cached[r.id()]
		if p == nil || !p.reusableFor(b.root, b.name) {
			_, _, isCycle := r.listIn(dir)
			if l, isList := b.readList(dir); isList && !isCycle {
				parts = append(parts, b.partsOf(append(slices.Clip(lists), l), cached)...)
				continue
			}
			p = &build{scanner: b.scanner, dir: b.dir, name: b.name, root: b.root, top: b.top, route: r, inputs: map[string]fingerprint{}}
			p.runPart()
		}
		b.parts[r.id()] = p
		parts = append(parts, p)
	}
	return parts
}

func (b *build) runPart() {
	b.files = map[string]file{}
	a := (&attempt{build: b}).run(b.root)
	if a.err == nil {
		a.parse() // which may read the inputs again
	}
	if a.err != nil || b.readErr != nil || b.wait > 0 {
		b.markUnfinished() // the whole build finds out more
		return
	}
	b.names = a.collectNames()
	for _, l := range b.route.lists {
		delete(b.inputs, l.path) // a new entry in a list changes no other part
	}
}

// readList returns the kustomization in dir if it is a list.
func (b *build) readList(dir string) (l layer, isList bool) {
	for _, name := range kustomizationFiles() {
		path := filepath.Join(dir, name)
		text, err := b.read(path, false)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var k struct {
			APIVersion, Kind string
			Resources        []string
		}
		if err != nil || isList || yaml.UnmarshalStrict(text, &k) != nil || resolve(path) != path {
			return layer{}, false
		}

		l = b.parseLayer(path, text)
		isKustomization := slices.Contains([]string{"", "Kustomization"}, k.Kind) &&
			slices.Contains([]string{"", "kustomize.config.k8s.io/v1beta1"}, k.APIVersion)
		if !isKustomization || len(l.dirs) == 0 || len(l.dirs) != len(k.Resources) || slices.ContainsFunc(k.Resources, filepath.IsAbs) {
			return layer{}, false
		}
		for _, name := range k.Resources {
			b.Track(filepath.Join(dir, name))
		}
		isList = true
	}
	return l, isList
}
