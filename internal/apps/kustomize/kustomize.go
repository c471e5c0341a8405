// Package kustomize builds a kustomization like `kubectl kustomize`, from local
// files only. Remote bases, Helm charts and external plugins are errors: the
// manifest directory must build the same way without a network, and must not run
// programs.
package kustomize

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/kustomize/api/konfig"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/filesys"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// building serializes builds, because kustomize stores its schema in global variables.
var building sync.Mutex

// Build returns the objects of the kustomization in dir as YAML. A Component has no objects by
// itself. Build implements [manifestdir.BuildFunc], and accepts deprecated fields silently.
func Build(dir string, inputs manifestdir.Inputs) ([]byte, error) {
	return build(dir, inputs, slog.New(slog.DiscardHandler))
}

// BuildWithLog returns a function like [Build] that logs a warning for each deprecated field.
func BuildWithLog(log *slog.Logger) manifestdir.BuildFunc {
	return func(dir string, inputs manifestdir.Inputs) ([]byte, error) {
		return build(dir, inputs, log)
	}
}

func build(dir string, inputs manifestdir.Inputs, log *slog.Logger) (objects []byte, err error) {
	building.Lock()
	defer building.Unlock()
	defer func() {
		// Malformed input can make kustomize panic, which must not stop the node.
		if recover() != nil {
			err = errWithheld
		}
	}()

	deprecations := &deprecations{log: log}
	defer deprecations.restoreStderr()

	files := &localFS{
		FileSystem: filesys.MakeFsOnDisk(), root: dir, inputs: inputs, deprecations: deprecations,
		sources: map[string]source{}, manifests: sets.New[string](),
	}
	built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(files, dir)
	if err == nil {
		objects, err = built.AsYaml()
	}
	switch {
	case files.rejected != nil: // kustomize replaces this error with a misleading error
		return nil, files.rejected
	case files.component:
		return nil, nil
	case err != nil:
		return nil, files.explain(err)
	}
	return objects, nil
}

// localFS routes kustomize's file access through inputs, and withholds files that
// would make it use the network.
type localFS struct {
	filesys.FileSystem
	root         string
	inputs       manifestdir.Inputs
	deprecations *deprecations

	// sources are the files that generators list, by absolute path.
	sources map[string]source
	// manifests are the files that a kustomization lists in any other way, by absolute path.
	manifests sets.Set[string]
	// component is set if the kustomization in root has the kind Component.
	component bool
	// rejected is why a file was withheld, or nil.
	rejected error
}

// An input is a file of a build. Its name is relative to the build's directory.
type input struct {
	name string
	data []byte
}

// CleanedAbs resolves the symlinks in a path before kustomize reads it.
func (f *localFS) CleanedAbs(path string) (filesys.ConfirmedDir, string, error) {
	f.inputs.Track(path)
	dir, name, err := f.FileSystem.CleanedAbs(path)
	if s, ok := f.sources[path]; ok {
		if err != nil || name == "" {
			f.rejected = s.notFound
			return "", "", f.rejected
		}
		f.sources[dir.Join(name)] = s
	}
	if f.manifests.Has(path) {
		f.manifests.Insert(dir.Join(name))
	}
	return dir, name, err
}

// ReadFile reads a kustomization, or a file that a kustomization refers to.
func (f *localFS) ReadFile(path string) ([]byte, error) {
	data, err := f.inputs.Read(path)
	if err != nil {
		return nil, err
	}
	name, _ := filepath.Rel(f.root, path) // both are absolute

	if slices.Contains(konfig.RecognizedKustomizationFileNames(), filepath.Base(path)) {
		err = f.loadKustomization(path, input{name, data})
	} else {
		data, err = f.loadFile(path, input{name, data})
	}
	if err != nil {
		f.rejected = err
		return nil, err
	}
	return data, nil
}

// loadKustomization checks a kustomization file, and records the files of its generators.
func (f *localFS) loadKustomization(path string, in input) error {
	if err := firstProblem(manifest.CheckAliases(in.name, in.data)); err != nil {
		return err
	}
	// The strict reader only explains errors, because kustomize accepts more, such as keys in any case.
	positions, problems := manifest.ReadConfidentialSettings[types.Kustomization](in.name, in.data)
	var k types.Kustomization
	if err := k.Unmarshal(in.data); err != nil {
		if len(problems) == 0 {
			return fmt.Errorf("%s: %w", in.name, errWithheld)
		}
		return firstProblem(problems)
	}

	if filepath.Dir(path) == f.root && k.Kind == types.ComponentKind {
		f.component = true
	}
	f.deprecations.report(path, &k)
	generators := generatorsOf(&k, in.name, positions)
	if err := checkKustomization(&k, generators); err != nil {
		return fmt.Errorf("%s: %w", in.name, err)
	}
	for _, name := range manifestsOf(&k) {
		f.manifests.Insert(resolve(filepath.Dir(path), name))
	}
	for _, g := range generators {
		if err := g.checkLiterals(); err != nil {
			return err
		}
		maps.Copy(f.sources, g.sources(filepath.Dir(path)))
	}
	return nil
}

// loadFile checks a file that a kustomization refers to, and returns the content for kustomize.
func (f *localFS) loadFile(path string, in input) ([]byte, error) {
	s, isSource := f.sources[path]
	isManifest := f.manifests.Has(path)
	if err := textfile.CheckGitCrypt(in.data); err != nil {
		return nil, fmt.Errorf("%s: %w", in.name, err)
	}

	// Kustomize expands aliases without a limit. A plugin's configuration may have patches in its strings, and a
	// file that only a plugin lists may be a patch or any other text.
	var problems []manifest.Problem
	if isManifest {
		problems = manifest.CheckSyntax(in.name, in.data)
	}
	if isManifest && bytes.Contains(in.data, []byte(konfig.BuiltinPluginApiVersion)) || !isManifest && !isSource {
		problems = append(problems, manifest.CheckAliases(in.name, in.data)...)
	}
	if err := firstProblem(problems); err != nil {
		return nil, err
	}

	data, err := in.data, checkPlugins(in.data)
	switch {
	case err != nil:
	case s.env:
		data, err = decodeEnvFile(data)
	case isManifest && !isSource:
		data = withoutEscapes(manifest.FlattenEncrypted(in.name, data))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", in.name, err)
	}
	return data, nil
}

// withoutEscapes encodes JSON again, because kustomize reads it as YAML, which has neither `\/` nor surrogate pairs.
// It returns any other text unchanged.
func withoutEscapes(data []byte) []byte {
	text := textfile.DecodeVerbatim(data)
	if !bytes.Contains(text, []byte(`\`)) || !json.Valid(text) {
		return data
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&value)    // the text is valid
	text, _ = json.Marshal(value) // the value came from JSON
	return text
}

func firstProblem(problems []manifest.Problem) error {
	if len(problems) == 0 {
		return nil
	}
	return errors.New(problems[0].String())
}
