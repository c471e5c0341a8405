package inspect

import (
	"cmp"
	"context"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
)

// Offline builds the report of a stopped instance from its saved state. The report's only problem
// says why the agent ended, and whether pods are still running.
func Offline(ctx context.Context, in *instance.Instance) (*control.Report, error) {
	settings, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	stopped, err := stoppedProblem(ctx, in, settings.ContainerRuntimeEndpoint)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(settings.NodeName, in.ID)
	dir := cmp.Or(settings.ManifestDir, in.ManifestDir())
	return &control.Report{
		Node:        name,
		RootDir:     in.Root,
		ID:          in.ID,
		Kubeconfig:  in.Kubeconfig(),
		ManifestDir: dir,
		Sources:     append(offlineSources(in, dir, name, settings.ManifestRepository), offlineURL(in, settings.ManifestURL, name)...),
		Components:  []control.Component{},
		Pods:        []control.Pod{},
		Images:      []control.Image{},
		Problems:    []health.Problem{stopped},
	}, nil
}

// offlineURL describes the manifest URL of a stopped node from its saved state.
func offlineURL(in *instance.Instance, url manifesturl.Source, node string) []control.Source {
	if !url.IsSet() {
		return nil
	}
	saved, err := manifesturl.Saved(in.ManifestURLState(), manifest.New())
	source := URLSource(node, saved)
	source.Place = url.Address()
	source.Message = "the node is not running"
	if err != nil {
		source.Message = err.Error()
	}
	return []control.Source{source}
}

// offlineSources describes the manifest directory and repository of a stopped node from its saved state.
func offlineSources(in *instance.Instance, dir, node string, settings gitconfig.Settings) []control.Source {
	parser := apikinds.NewParser()
	var repository *gitrepo.Status
	if saved, exists := gitrepo.Saved(in.RepositoryState(), parser, settings, node); exists {
		repository = &saved
	}
	docs, err := manifestdir.Saved(in.ManifestState(), parser)
	sources := FileSources(dir, node, manifestdir.State{Set: manifestdir.Set{Documents: docs, Known: docs != nil}}, repository)
	for i := range sources {
		sources[i].Message = "the node is not running"
		if err != nil {
			sources[i].Message = err.Error()
		}
	}
	return sources
}
