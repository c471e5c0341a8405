package standalone

import (
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/imagedir"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// imagesDir is the directory of image archives, relative to the root directory.
const imagesDir = "images"

// prepareArchives creates the importer of image archives.
func (n *node) prepareArchives() {
	cfg := imagedir.Config{
		Dir: n.in.Path(imagesDir), StateFile: n.in.Path("state", "images.json"),
		Report:   func(problems []manifest.Problem) { n.setProblems("images", problems) },
		Imported: n.kubelet.OnImagesImported, Metrics: n.metrics, Log: n.log.With("component", "images"),
	}
	if n.host != nil {
		cfg.Runtime = n.host
	} else {
		socket := strings.TrimPrefix(n.cfg.ContainerRuntimeEndpoint, "unix://")
		cfg.Unused = imagedir.Unused{
			Message: "not imported: archives are imported only into the private containerd, and this node uses an external runtime",
			Hint:    "import it manually; for containerd: ctr --address " + socket + " --namespace k8s.io images import",
		}
	}
	n.archives = imagedir.New(cfg)
}

func (n *node) reportArchives() []control.Image {
	all := []control.Image{}
	for _, a := range n.archives.Archives() {
		all = append(all, control.Image{File: a.File, State: string(a.State), Names: append([]string{}, a.Images...)})
	}
	return all
}
