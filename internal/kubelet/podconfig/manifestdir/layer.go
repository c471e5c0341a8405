package manifestdir

import (
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A layer is one of the kustomizations that a build reads. With "resources: [../base]", a build has two layers.
type layer struct {
	path      string         // of the kustomization file; absolute
	dirs      []string       // the directories among its resources, without symlinks
	data      []string       // the files that its generators read, without symlinks
	renames   bool           // it sets a namespace, a prefix or a suffix
	generated []manifest.Key // what its generators create, before any renaming
	global    bool           // it has a setting that also applies to the objects of other kustomizations
	component bool
	malformed bool
}

func (l layer) dir() string { return filepath.Dir(l.path) }

// layerFields are the fields of a kustomization file that a layer needs.
type layerFields struct {
	Kind, Namespace, NamePrefix, NameSuffix string
	Resources, Bases                        []string
	ConfigMapGenerator, SecretGenerator     []generatorFields
	Vars, Configurations, CRDs, OpenAPI     any
}

type generatorFields struct {
	Name, Namespace string
	Files, Envs     []string
}

// parseLayer returns the layer for the text of the kustomization file at path.
func (b *build) parseLayer(path string, text []byte) layer {
	l := layer{path: path}
	var k layerFields
	if err := yaml.Unmarshal(text, &k); err != nil {
		// Kustomize reports the error. Any word may name a base, which must not be applied by itself.
		l.malformed = true
		k.Resources = strings.FieldsFunc(string(text), func(r rune) bool { return strings.ContainsRune(" \t\r\n,[]{}\"'", r) })
	}

	l.component = k.Kind == "Component"
	l.renames = k.Namespace+k.NamePrefix+k.NameSuffix != ""
	l.global = k.Vars != nil || k.Configurations != nil || k.CRDs != nil || k.OpenAPI != nil
	l.dirs = b.dirsAmong(path, slices.Concat(k.Resources, k.Bases))
	l.addGenerators("ConfigMap", k.ConfigMapGenerator)
	l.addGenerators("Secret", k.SecretGenerator)
	return l
}

// dirsAmong returns the directories among the resources of the kustomization file at path.
func (b *build) dirsAmong(path string, resources []string) (dirs []string) {
	for _, name := range resources {
		dir := resolve(filepath.Join(filepath.Dir(path), name))
		if fspath.Below(path, dir) {
			continue // Kustomize rejects a directory that contains the kustomization.
		}
		if info, err := b.scanner.fsys.Stat(dir); err == nil && info.IsDir() {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// addGenerators records the objects that the generators of one kind create, and the files that they read.
func (l *layer) addGenerators(kind string, generators []generatorFields) {
	for _, g := range generators {
		l.generated = append(l.generated, manifest.Key{Kind: kind, Namespace: g.Namespace, Name: g.Name})
		for _, source := range slices.Concat(g.Files, g.Envs) {
			name := source[strings.Index(source, "=")+1:] // A source is FILE or KEY=FILE.
			l.data = append(l.data, resolve(filepath.Join(l.dir(), name)))
		}
	}
}

// resolve returns a path without symlinks, or unchanged if it does not exist.
func resolve(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	return path
}

// fileName returns the name of a layer's file in documents and problems.
func (b *build) fileName(l layer) string {
	if l.dir() == b.root {
		return b.name
	}
	name, _ := filepath.Rel(b.root, l.path) // both are absolute
	return filepath.Join(b.dir, name)
}
