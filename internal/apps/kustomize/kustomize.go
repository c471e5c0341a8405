// Package kustomize builds a kustomization like `kubectl kustomize`, from local
// files only. Remote bases, Helm charts and external plugins are errors: the
// manifest directory must build the same way without a network, and must not run
// programs.
package kustomize

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"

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

	files := &localFS{FileSystem: filesys.MakeFsOnDisk(), root: dir, inputs: inputs, deprecations: deprecations, sources: map[string]source{}}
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
	// manifests are the other files that kustomize has read.
	manifests []input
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
	} else if data, err = f.loadFile(path, input{name, data}); err != nil {
		err = fmt.Errorf("%s: %w", name, err)
	}
	if err != nil {
		f.rejected = err
		return nil, err
	}
	return data, nil
}

// loadKustomization checks a kustomization file, and records the files of its generators.
func (f *localFS) loadKustomization(path string, in input) error {
	// The strict reader only explains errors, because kustomize accepts more, such as keys in any case.
	positions, problems := manifest.ReadConfidentialSettings[types.Kustomization](in.name, in.data)
	var k types.Kustomization
	if err := k.Unmarshal(in.data); err != nil {
		if len(problems) == 0 {
			return fmt.Errorf("%s: %w", in.name, errWithheld)
		}
		return errors.New(problems[0].String())
	}

	if filepath.Dir(path) == f.root && k.Kind == types.ComponentKind {
		f.component = true
	}
	f.deprecations.report(path, &k)
	generators := generatorsOf(&k, in.name, positions)
	if err := cmp.Or(checkAliases(in.data, true), checkKustomization(&k, generators)); err != nil {
		return fmt.Errorf("%s: %w", in.name, err)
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
	if err := textfile.CheckGitCrypt(in.data); err != nil {
		return nil, err
	}
	if err := checkPlugins(in.data); err != nil {
		return nil, err
	}
	s, listed := f.sources[path]
	if s.env {
		return decodeEnvFile(in.data)
	}
	if listed {
		return in.data, nil
	}
	if err := checkAliases(in.data, bytes.Contains(in.data, []byte(konfig.BuiltinPluginApiVersion))); err != nil {
		return nil, err
	}
	f.manifests = append(f.manifests, in)
	return manifest.FlattenEncrypted(in.name, in.data), nil
}
