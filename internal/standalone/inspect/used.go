package inspect

import (
	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

// UsedFiles returns the paths on which the objects of a manifest directory depend.
func UsedFiles(dir string) ([]string, error) {
	return manifestdir.Used(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: apikinds.NewParser(), Kustomize: kustomize.Build})
}
