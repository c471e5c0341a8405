package kubelet

import (
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
)

// sourceGroup delivers the desired pods to the sync loop.
type sourceGroup struct {
	file *podsource.Static
	url  *podsource.Static
	api  *podsource.API
}

func newSourceGroup(e *env, objects *objectGroup, pods *podGroup) *sourceGroup {
	newStatic := func(source string) *podsource.Static {
		static := podsource.NewStatic(podsource.StaticConfig{
			Source:             source,
			Node:               e.NodeName,
			AllowAPIReferences: e.AllowAPIReferences,
			Classes:            objects.store,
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
	}
}

// sourceNames returns the sources that must all have delivered before any pod is removed.
func sourceNames(e *env) []string {
	if e.ManifestURL {
		return []string{staticpod.SourceFile, staticpod.SourceHTTP, staticpod.SourceAPI}
	}
	return []string{staticpod.SourceFile, staticpod.SourceAPI}
}
