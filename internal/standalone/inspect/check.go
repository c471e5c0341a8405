// Package inspect builds read-only reports about a standalone node: manifest
// checks and differences, host checks, the state of pod sources, and the status
// of a stopped node. None of them needs the node to be running.
package inspect

import (
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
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
		Paths: cfg.Paths, Stdin: cfg.Stdin, Recursive: true, Parser: manifest.New(), Check: kubelet.NewCheck(complete.NodeName),
	})
	if err != nil {
		return control.Check{}, err
	}
	return control.Check{Documents: len(set.Documents), Files: files, Problems: ManifestProblems(set.Problems), Ignored: ignoredFiles(set.Ignored)}, nil
}
