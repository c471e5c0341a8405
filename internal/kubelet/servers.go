package kubelet

import (
	"context"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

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
		Listeners:       e.Listeners,
		HealthListener:  e.HealthListener,
		ReadOnly:        e.ReadOnlyListeners,
		StreamingCAFile: e.StreamingCAFile,
		Admit:           e.Admit,
		Certificate:     e.Certificate,
		ClientCAs:       e.ClientCAs,
		TLS:             e.TLS,
		Policy:          e.API,
		TokenReviews:    e.Client.TokenReviews,
		AccessReview:    e.Client.SubjectAccessReviews,
		Node:            e.NodeName,
		Pods:            pods.loop,
		PodsKnown:       pods.loop.Synced(),
		Statuses:        e.runtime.cache,
		Relist:          e.runtime.pleg,
		Runtime:         e.runtime.client,
		Checkpoints:     e.runtime.client,
		CheckpointDir:   filepath.Join(e.Dir, "checkpoints"),
		LogDir:          e.LogDir,
		Stats:           analyzer.stats,
		Metrics:         e.Metrics,
		Probes:          pods.probeMetrics,
		Checks:          []server.Check{{Name: "syncloop", Err: pods.loop.Healthy}},
		ExtraChecks:     []server.Check{{Name: "pleg", Err: e.runtime.pleg.Healthy}},
		Configuration:   e.Configuration,
		CgroupDriver:    e.activeCgroupDriver,
		Flags:           e.Flags,
		SetVerbosity:    e.SetVerbosity,
		Registerer:      e.Metrics,
		Log:             e.logger("server"),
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

// activeCgroupDriver returns the name of the cgroup driver in use, which may be the runtime's choice.
func (e *env) activeCgroupDriver(ctx context.Context) (string, error) {
	driver, err := e.runtime.cgroupDriver(ctx, e.CgroupDriver)
	if driver.Systemd {
		return "systemd", err
	}
	return "cgroupfs", err
}

// Addresses returns the addresses under which clients reach the kubelet's API: those of the Node, including any that a
// cloud provider has added. It is empty until the Node is registered. The caller must not modify the result.
func (k *Kubelet) Addresses() []v1.NodeAddress {
	if node := k.env.nodeState.Node(); node != nil {
		return node.Status.Addresses
	}
	return nil
}
