package manifestdir

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A layer is one of the kustomizations that a build reads.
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

func (b *build) parseLayer(path string, text []byte) layer {
	var k struct {
		Kind, Namespace, NamePrefix, NameSuffix string
		Resources, Bases                        []string
		ConfigMapGenerator, SecretGenerator     []struct {
			Name, Namespace string
			Files, Envs     []string
		}
		Vars, Configurations, CRDs, OpenAPI any
	}
	l := layer{path: path}
	if err := yaml.Unmarshal(text, &k); err != nil {
		// Kustomize reports the error. Any word may name a base, which must not be applied by itself.
		l.malformed = true
		k.Resources = strings.FieldsFunc(string(text), func(r rune) bool { return strings.ContainsRune(" \t\r\n,[]{}\"'", r) })
	}
	l.component = k.Kind == "Component"
	l.renames = k.Namespace+k.NamePrefix+k.NameSuffix != ""
	l.global = k.Vars != nil || k.Configurations != nil || k.CRDs != nil || k.OpenAPI != nil

	for _, name := range slices.Concat(k.Resources, k.Bases) {
		dir := resolve(filepath.Join(l.dir(), name))
		if fspath.Below(path, dir) {
			continue // kustomize rejects a directory that contains the kustomization
		}
		if info, err := b.scanner.fsys.Stat(dir); err == nil && info.IsDir() {
			l.dirs = append(l.dirs, dir)
		}
	}
	for i, generator := range slices.Concat(k.ConfigMapGenerator, k.SecretGenerator) {
		key := manifest.Key{Kind: "ConfigMap", Namespace: generator.Namespace, Name: generator.Name}
		if i >= len(k.ConfigMapGenerator) {
			key.Kind = "Secret"
		}
		l.generated = append(l.generated, key)
		for _, source := range slices.Concat(generator.Files, generator.Envs) {
			name := source[strings.Index(source, "=")+1:]
			l.data = append(l.data, resolve(filepath.Join(l.dir(), name)))
		}
	}
	return l
}

// resolve returns a path without symlinks, or unchanged if it does not exist.
func resolve(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	return path
}

// owner returns the layer to which an object is attributed. chain leads from the build's own kustomization
// to the layer that defines the object.
//
// A kustomization gathers its subdirectories, and other directories if it lists several. A single other
// directory is its base. So are all that it renames, because other overlays may use them too; that cannot
// happen at the top of a source.
func (b *build) owner(chain []layer) layer {
	owner := chain[0]
	for i, child := range chain[1:] {
		switch parent := chain[i]; {
		case !slices.Contains(parent.dirs, child.dir()): // a component has added it
			return owner
		case child.dir() == filepath.Join(parent.dir(), "base"): // by convention, not gathered
		case fspath.Below(child.dir(), parent.dir()):
			owner = child
		case parent.renames && (i > 0 || !b.top):
			return owner
		case len(parent.dirs) > 1:
			owner = child
		}
	}
	return owner
}

// fileName returns the name of a layer's file in documents and problems.
func (b *build) fileName(l layer) string {
	if l.dir() == b.root {
		return b.name
	}
	name, _ := filepath.Rel(b.root, l.path) // both are absolute
	return filepath.Join(b.dir, name)
}

// layerAnnotation, followed by an index of attempt.layers, marks the objects that pass through a layer.
const layerAnnotation = "holdfast.dev/layer-"

// An attempt is one run of kustomize. It implements [Inputs].
type attempt struct {
	*build
	omitted map[string]failure // by directory; these kustomizations are read as empty
	mark    bool               // add layerAnnotation

	layers    []layer    // in the order of reading, so each precedes those that it includes
	resources []resource // in the order of reading
	text      []byte     // of all inputs
	encrypted [][]byte   // the inputs that have SOPS ciphertext
	objects   []byte
	err       error
}

// A failure is a kustomization that cannot be built.
type failure struct {
	name string
	file file
}

func (a *attempt) run(dir string) *attempt {
	objects, err := a.scanner.kustomize(dir, a)
	a.objects = objects
	if a.err == nil { // kustomize obscures the error of a read
		a.err = err
	}
	return a
}

// Read implements [Inputs].
func (a *attempt) Read(path string) ([]byte, error) {
	if _, ok := a.omitted[filepath.Dir(path)]; ok && IsKustomization(path) {
		if filepath.Base(path) != kustomizationFile {
			return nil, fs.ErrNotExist
		}
		return []byte("resources: []\n"), nil
	}
	if l, text, found := a.route.listIn(filepath.Dir(path)); found && IsKustomization(path) {
		if path != l.path {
			return nil, fs.ErrNotExist
		}
		return a.addLayer(l, text)
	}

	forGenerator := slices.ContainsFunc(a.layers, func(l layer) bool { return slices.Contains(l.data, path) })
	data, err := a.read(path, forGenerator)
	if err != nil {
		a.noteReadError(path, err)
		return nil, err
	}
	a.text = append(append(a.text, data...), '\n')
	if bytes.Contains(data, []byte(manifest.CiphertextPrefix)) {
		a.encrypted = append(a.encrypted, data)
	}
	if !IsKustomization(path) {
		if !forGenerator {
			a.addResource(path, data)
		}
		return data, nil
	}

	return a.addLayer(a.parseLayer(path, data), data)
}

// addLayer records a layer, and returns its text for kustomize.
func (a *attempt) addLayer(l layer, data []byte) ([]byte, error) {
	a.layers = append(a.layers, l)
	if !a.mark || l.component {
		return data, nil
	}
	return withAnnotation(data, layerAnnotation+strconv.Itoa(len(a.layers)-1))
}

// withAnnotation returns a kustomization that also adds an annotation to its objects.
func withAnnotation(kustomization []byte, key string) ([]byte, error) {
	var parsed map[string]any
	if err := yaml.Unmarshal(kustomization, &parsed); err != nil || parsed == nil {
		return kustomization, err
	}
	annotations := map[string]any{key: "true"}
	if own, ok := parsed["commonAnnotations"].(map[string]any); ok {
		maps.Copy(annotations, own)
	}
	parsed["commonAnnotations"] = annotations
	return json.Marshal(parsed)
}

// isolate builds the kustomization in dir, which the layers of chain include, without the gathered
// directories that cannot be built. If that is impossible, the result has an error, and omits dir itself
// provided that dir is gathered.
func (b *build) isolate(chain []layer, dir string) *attempt {
	whole := (&attempt{build: b}).run(dir)
	if whole.err == nil {
		return whole
	}
	self := layer{path: filepath.Join(dir, kustomizationFile), malformed: true}
	if len(whole.layers) > 0 && whole.layers[0].dir() == dir { // not so if the file is a symlink
		self = whole.layers[0]
	}
	if slices.ContainsFunc(chain, func(l layer) bool { return l.dir() == dir }) {
		return whole // a cycle
	}
	chain = append(slices.Clip(chain), self)

	omitted := map[string]failure{}
	separable := true
	for _, child := range self.dirs {
		a := b.isolate(chain, child)
		maps.Copy(omitted, a.omitted)
		if a.err != nil && len(a.omitted) == 0 {
			separable = false
		}
	}
	if separable && len(omitted) > 0 {
		if rest := (&attempt{build: b, omitted: omitted}).run(dir); rest.err == nil {
			return rest
		}
	}
	if b.owner(chain).path == self.path {
		whole.omitted = map[string]failure{dir: whole.failure(chain)}
	}
	return whole
}

// failure describes the failed attempt to build the last layer of chain.
func (a *attempt) failure(chain []layer) failure {
	self := chain[len(chain)-1]
	name := a.fileName(self)
	f := file{problems: []manifest.Problem{{
		File: name, Reason: manifest.ReasonKustomize,
		Message: "cannot build the kustomization: " + a.err.Error(), Hint: "keeping the last valid version",
	}}}
	f.reachesOut = self.malformed || len(self.dirs) > 0 || bytes.Contains(a.text, []byte("../"))
	for _, l := range chain[:len(chain)-1] {
		f.includedBy = append(f.includedBy, a.fileName(l))
	}

	// Kustomize stops at the first error, but a document may have moved to a later file.
	if len(a.layers) > 0 {
		entries, _ := a.scanner.fsys.ReadDir(self.dir()) // the outline is incomplete in any case
		for _, e := range entries {
			if e.Type().IsRegular() && manifest.IsManifest(e.Name()) {
				data, _ := a.scanner.fsys.ReadRegular(filepath.Join(self.dir(), e.Name()))
				a.text = append(append(a.text, data...), '\n')
			}
		}
	}
	f.outline = outlineOf(f.problems, a.text)
	return failure{name, f}
}

// separator is between the objects in the output of kustomize.
const separator = "\n---\n"

// split returns the objects of a successful attempt by the file of their owner. It finds the owners in a
// second build, so that its annotations cannot affect the objects that are applied.
func (a *attempt) split() map[string][]byte {
	unsplit := map[string][]byte{a.name: a.objects}
	if len(a.layers) < 2 || a.layers[0].dir() != a.root {
		return unsplit
	}
	if len(a.route.lists) == len(a.layers)-1 { // all objects are from the last layer
		parts := map[string][]byte{a.name: nil}
		parts[a.fileName(a.owner(a.layers))] = a.objects
		return parts
	}

	marked := (&attempt{build: a.build, omitted: a.omitted, mark: true}).run(a.root)
	objects := bytes.SplitAfter(a.objects, []byte(separator))
	twins := bytes.Split(marked.objects, []byte(separator))
	if marked.err != nil || len(twins) != len(objects) {
		return unsplit
	}

	parts := map[string][]byte{a.name: nil}
	for i, object := range objects {
		chain := []layer{marked.layers[0]}
		for n := 1; n < len(marked.layers); n++ {
			if bytes.Contains(twins[i], []byte(layerAnnotation+strconv.Itoa(n)+":")) {
				chain = append(chain, marked.layers[n])
			}
		}
		name := a.fileName(a.owner(chain))
		parts[name] = append(parts[name], object...)
	}
	return parts
}
