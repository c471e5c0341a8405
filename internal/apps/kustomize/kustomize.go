// Package kustomize builds a kustomization like `kubectl kustomize`, from local
// files only. Remote bases, Helm charts and external plugins are errors: the
// manifest directory must build the same way without a network, and must not run
// programs.
package kustomize

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"sigs.k8s.io/kustomize/api/konfig"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/filesys"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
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
		if r := recover(); r != nil {
			err = fmt.Errorf("kustomize failed: %v", r)
		}
	}()

	deprecations := &deprecations{log: log}
	defer deprecations.restoreStderr()

	files := &localFS{FileSystem: filesys.MakeFsOnDisk(), root: dir, inputs: inputs, deprecations: deprecations}
	built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(files, dir)
	switch {
	case files.rejected != nil: // kustomize replaces this error with a misleading error
		return nil, files.rejected
	case files.component:
		return nil, nil
	case err != nil:
		message := strings.ReplaceAll(err.Error(), dir+"/", "")
		oneLine := strings.Join(strings.Fields(message), " ")
		return nil, errors.New(oneLine)
	}
	return built.AsYaml()
}

// localFS routes kustomize's file access through inputs, and withholds files that
// would make it use the network.
type localFS struct {
	filesys.FileSystem
	root         string
	inputs       manifestdir.Inputs
	deprecations *deprecations

	// component is set if the kustomization in root has the kind Component.
	component bool
	// rejected is why a file was withheld, or nil.
	rejected error
}

// CleanedAbs resolves the symlinks in a path before kustomize reads it.
func (f *localFS) CleanedAbs(path string) (filesys.ConfirmedDir, string, error) {
	f.inputs.Track(path)
	return f.FileSystem.CleanedAbs(path)
}

// ReadFile reads a kustomization, or a file that a kustomization refers to.
func (f *localFS) ReadFile(path string) ([]byte, error) {
	data, err := f.inputs.Read(path)
	if err != nil {
		return nil, err
	}
	if slices.Contains(konfig.RecognizedKustomizationFileNames(), filepath.Base(path)) {
		var k types.Kustomization
		if err := k.Unmarshal(data); err != nil {
			return data, nil //nolint:nilerr // kustomize decodes it the same way, and reports the error
		}
		if filepath.Dir(path) == f.root && k.Kind == types.ComponentKind {
			f.component = true
		}
		f.deprecations.report(path, &k)
		err = checkKustomization(&k)
	} else {
		err = checkPlugins(data)
	}
	if err != nil {
		name, _ := filepath.Rel(f.root, path) // both are absolute
		f.rejected = fmt.Errorf("%s: %w", name, err)
		return nil, f.rejected
	}
	return data, nil
}
