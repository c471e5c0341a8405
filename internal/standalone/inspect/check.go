// Package inspect builds read-only reports about a standalone node: manifest
// checks and differences, host checks, the state of pod sources, and the status
// of a stopped node. None of them needs the node to be running.
package inspect

import (
	"cmp"
	"maps"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/apikinds"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/kustomize"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// CheckConfig selects the manifests to check.
type CheckConfig struct {
	NodeName string   // the node they are meant for; defaults to the host name
	Paths    []string // files, and directories to read like a manifest directory
	Stdin    []byte   // if not nil, the content of one more file
}

// Check validates manifests as a node would, without needing one. It returns an error only if a
// path cannot be read.
func Check(cfg CheckConfig) (control.Check, error) {
	complete, err := nodeconfig.Config{NodeName: cfg.NodeName}.Complete()
	if err != nil {
		return control.Check{}, err
	}
	set, files, err := manifestdir.Read(manifestdir.ReadConfig{
		Paths: cfg.Paths, Stdin: cfg.Stdin, Recursive: true,
		Parser: apikinds.NewParser(), Check: kubelet.NewCheck(complete.NodeName), Kustomize: kustomize.Build,
	})
	if err != nil {
		return control.Check{}, err
	}
	invalid := apikinds.CheckCustomResources(set.Documents)
	return control.Check{
		Documents: len(set.Documents) - len(invalid), Files: files,
		Problems: ManifestProblems(mergeProblems(set.Problems, invalid)), Ignored: ignoredFiles(set.Ignored),
	}, nil
}

// mergeProblems returns all problems, ordered by file and line.
func mergeProblems(problems []manifest.Problem, more map[manifest.Key][]manifest.Problem) []manifest.Problem {
	for _, key := range slices.SortedFunc(maps.Keys(more), func(a, b manifest.Key) int { return cmp.Compare(a.String(), b.String()) }) {
		problems = append(problems, more[key]...)
	}
	slices.SortStableFunc(problems, func(a, b manifest.Problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	return problems
}
