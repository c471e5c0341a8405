package kubelet

import (
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podresources"
	"github.com/holdfast-dev/holdfast/internal/kubelet/server"
)

// serverGroup serves the kubelet's HTTP API and the pod resources API.
type serverGroup struct {
	http         *server.Server
	podResources *podresources.Server
}

func newServerGroup(e *env, resources *resourceGroup, pods *podGroup, analyzer *analyzerGroup) *serverGroup {
	http := server.New(server.Config{
		Listeners:      e.Listeners,
		HealthListener: e.HealthListener,
		ReadOnly:       e.ReadOnlyListeners,
		Admit:          e.Admit,
		Certificate:    e.Certificate,
		ClientCAs:      e.ClientCAs,
		TLS:            e.TLS,
		Policy:         e.API,
		TokenReviews:   e.Client.TokenReviews,
		AccessReview:   e.Client.SubjectAccessReviews,
		Node:           e.NodeName,
		Pods:           pods.loop,
		Statuses:       e.runtime.cache,
		Relist:         e.runtime.pleg,
		Runtime:        e.runtime.client,
		Checkpoints:    e.runtime.client,
		CheckpointDir:  filepath.Join(e.Dir, "checkpoints"),
		LogDir:         e.LogDir,
		Stats:          analyzer.stats,
		Metrics:        e.Metrics,
		Probes:         pods.probeMetrics,
		Checks:         []server.Check{{Name: "syncloop", Err: pods.loop.Healthy}, {Name: "pleg", Err: e.runtime.pleg.Healthy}},
		Configuration:  e.Configuration,
		Flags:          e.Flags,
		SetVerbosity:   e.SetVerbosity,
		Registerer:     e.Metrics,
		Log:            e.logger("server"),
	})

	podResources := podresources.New(podresources.Config{
		Socket:      filepath.Join(e.Dir, "pod-resources", "kubelet.sock"),
		Pods:        pods.loop,
		CPUs:        resources.cpus,
		Active:      pods.active,
		Devices:     resources.devices.Devices,
		Claims:      resources.claims.Resources,
		Allocatable: resources.devices.Allocatable,
		Metrics:     e.Metrics,
		Log:         e.logger("podresources"),
	})
	return &serverGroup{http: http, podResources: podResources}
}
