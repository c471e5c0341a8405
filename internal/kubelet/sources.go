package kubelet

import (
	"context"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/imagegate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
)

// sourceGroup delivers the desired pods to the sync loop.
type sourceGroup struct {
	file *podsource.Static
	url  *podsource.Static
	api  *podsource.API

	imageGate *imagegate.Gate
}

func newSourceGroup(e *env, objects *objectGroup, pods *podGroup) *sourceGroup {
	newStatic := func(source string) *podsource.Static {
		static := podsource.NewStatic(podsource.StaticConfig{
			Source:             source,
			Node:               e.NodeName,
			AllowAPIReferences: e.AllowAPIReferences,
			OverwriteNodeName:  e.Joined,
			Classes:            objects.store,
			AdoptedUID:         e.AdoptedUID,
			Deliver:            pods.loop.Deliver,
			Log:                e.logger("podsource"),
		})
		objects.store.Subscribe(static.ObjectChanged)
		return static
	}

	api := podsource.APIConfig{
		Node:    e.NodeName,
		Client:  e.Client,
		Ready:   e.nodeState.Registered(),
		Deliver: pods.loop.Deliver,
		Log:     e.logger("podsource"),
	}
	if e.checkpointer != nil {
		api.Restore = e.checkpointer.Restore
	}
	return &sourceGroup{
		file: newStatic(staticpod.SourceFile),
		url:  newStatic(staticpod.SourceHTTP),
		api:  podsource.NewAPI(api),
		imageGate: imagegate.New(imagegate.Config{
			Pull: func(ctx context.Context, d manifest.Document, c *v1.Container) error {
				pod, _ := d.Pod()
				static, err := staticpod.New(pod, d.Written, e.NodeName, staticpod.SourceFile)
				if err != nil {
					return err
				}
				_, err = pods.syncer.Prefetch(ctx, podsync.Candidate{Pod: static, Container: *c})
				return err
			},
			Log: e.logger("imagegate"),
		}),
	}
}

// sourceNames returns the sources that must all have delivered before any pod is removed.
func sourceNames(e *env) []string {
	names := []string{staticpod.SourceFile}
	if e.ManifestURL {
		names = append(names, staticpod.SourceHTTP)
	}
	if !e.noAPI {
		names = append(names, staticpod.SourceAPI)
	}
	return names
}
