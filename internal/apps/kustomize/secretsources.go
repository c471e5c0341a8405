package kustomize

import (
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/kustomize/api/konfig"
	"sigs.k8s.io/kustomize/api/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// SecretSources returns the files from which the kustomization in dir and its bases generate Secrets. A kustomization
// with literals is such a file itself. SecretSources skips what it cannot read, because a build reports that.
func SecretSources(dir string) []string {
	files, visited := sets.New[string](), sets.New[string]()
	for queue := []string{dir}; len(queue) > 0; queue = queue[1:] {
		dir, err := filepath.EvalSymlinks(queue[0])
		if err != nil || visited.Has(dir) {
			continue
		}
		visited.Insert(dir)

		path, k := readKustomization(dir)
		for _, g := range k.SecretGenerator {
			if len(g.LiteralSources) > 0 {
				files.Insert(path)
			}
			for _, entry := range g.FileSources {
				files.Insert(resolve(dir, fileOf(entry)))
			}
			for _, name := range g.EnvSources {
				files.Insert(resolve(dir, name))
			}
		}
		for _, base := range slices.Concat(k.Resources, k.Components) {
			queue = append(queue, resolve(dir, base))
		}
	}
	return sets.List(files)
}

// readKustomization returns the kustomization in dir and its path, or an empty kustomization if there is none.
func readKustomization(dir string) (path string, k types.Kustomization) {
	for _, name := range konfig.RecognizedKustomizationFileNames() {
		path = filepath.Join(dir, name)
		if data, _, err := regularfile.ReadAll(path, manifest.MaxFileSize); err == nil && k.Unmarshal(data) == nil {
			k.FixKustomization() // it moves the deprecated fields
			return path, k
		}
	}
	return "", types.Kustomization{}
}

// resolve returns the path of a file that the kustomization in dir names.
func resolve(dir, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}
