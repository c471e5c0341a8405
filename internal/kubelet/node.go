package kubelet

import (
	"cmp"
	"context"
	"net"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeshutdown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/drain"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// nodeGroup maintains the Node object and handles the shutdown of the host.
type nodeGroup struct {
	reporter *nodestatus.Reporter
	shutdown *nodeshutdown.Manager
}

// declaredFeatures lists, sorted, the upstream node features (KEP-5328) that this kubelet supports.
var declaredFeatures = []string{
	"DRAOptionalNodeOperations",
	"InPlacePodLevelResourcesVerticalScaling",
	"InPlacePodVerticalScalingInitContainers",
	"InPlacePodVerticalScalingMemoryBackedVolumes",
	"RestartAllContainersOnContainerExits",
}

func newNodeGroup(e *env, resources *resourceGroup, volumes *volumeGroup, pods *podGroup, reclaim *reclaimGroup) *nodeGroup {
	shutdown := nodeshutdown.New(nodeshutdown.Config{
		Periods: e.Shutdown,
		Open: func(ctx context.Context) (nodeshutdown.Login, error) {
			return nodeshutdown.OpenLogind(ctx, nodeshutdown.LogindConfig{Name: e.ShutdownName})
		},
		Pods:      drain.NewShutdown(pods.workers, pods.statuses),
		Known:     pods.loop.Synced(),
		Changed:   e.nodeState.Trigger,
		StateFile: filepath.Join(e.Dir, "graceful_node_shutdown_state"),
		Node:      e.nodeInfo.Reference(),
		Events:    e.events,
		Metrics:   e.Metrics,
		Log:       e.logger("nodeshutdown"),
	})

	hostname := cmp.Or(e.Node.Hostname, e.NodeName)
	var reserved v1.ResourceList
	if e.Reservation != nil {
		reserved = e.Reservation.Resources
	}

	port := 0
	if len(e.Listeners) > 0 {
		port = e.Listeners[0].Addr().(*net.TCPAddr).Port
	}
	var pressureTaints func() []v1.NodeConditionType
	if e.PressureTaints {
		pressureTaints = reclaim.evictions.Blocking
	}

	var nodeWatch listwatch.Client[*v1.NodeList]
	if !e.noAPI {
		nodeWatch = e.Client.Nodes
	}
	kubeletVersion := e.Node.KubeletVersion
	if kubeletVersion == nil {
		kubeletVersion = func(context.Context) string { return version.Kubernetes }
	}

	reporter := nodestatus.New(nodestatus.Config{
		State:           e.nodeState,
		Node:            e.NodeName,
		Nodes:           e.Client.Nodes,
		Watch:           nodeWatch,
		Leases:          e.Client.Leases(v1.NamespaceNodeLease),
		LeaseReaders:    e.LeaseReaders,
		NodeReaders:     e.NodeReaders,
		Registration:    e.Node.Registration,
		Hostname:        hostname,
		Addresses:       newAddressFinder(e, hostname),
		KubeletPort:     port,
		PodCIDR:         e.Node.PodCIDR,
		Local:           e.noAPI,
		Version:         kubeletVersion,
		Features:        declaredFeatures,
		Runtime:         e.runtime.client,
		AwaitReconnect:  e.runtime.awaitStateChange,
		Machine:         e.host(),
		MaxPods:         e.Node.MaxPods,
		PodsPerCore:     e.Node.PodsPerCore,
		MaxImages:       e.Node.MaxImages,
		Reserved:        reserved,
		EvictionReserve: e.Eviction.Reservation,
		Pressure:        reclaim.evictions.Conditions,
		PressureTaints:  pressureTaints,
		Devices:         resources.devices.Resources,
		VolumesInUse:    volumes.manager.InUse,
		Checks:          []nodestatus.Check{{Name: "PLEG", Err: e.runtime.pleg.Healthy}, {Err: shutdown.Err}},
		StatusFrequency: e.Node.StatusFrequency,
		ReportFrequency: e.Node.ReportFrequency,
		LeaseDuration:   e.LeaseDuration,
		Events:          e.events,
		Log:             e.logger("nodestatus"),
	})
	return &nodeGroup{reporter: reporter, shutdown: shutdown}
}

// runWorkers runs the pod workers once the node's addresses and resources have been determined, because a
// container keeps the values with which it was created.
func (k *Kubelet) runWorkers(ctx context.Context) error {
	select {
	case <-k.env.nodeState.Described():
		return k.pods.workers.Run(ctx)
	case <-ctx.Done():
		return nil
	}
}

func newAddressFinder(e *env, hostname string) *nodestatus.AddressFinder {
	if len(e.Addresses) > 0 {
		return nodestatus.FixedAddresses(hostname, e.ExternalAddresses, e.Addresses...)
	}
	return nodestatus.NewAddressFinder(nodestatus.AddressConfig{
		Node:          e.NodeName,
		Hostname:      hostname,
		IPs:           e.Node.IPs,
		ExternalCloud: e.Node.Registration.ExternalCloud,
	})
}

// RemoveLogindOverride removes the logind drop-in file of the kubelet with the given
// Config.ShutdownName.
func RemoveLogindOverride(name string) error {
	return nodeshutdown.RemoveLogindOverride(nodeshutdown.LogindConfig{Name: name})
}
