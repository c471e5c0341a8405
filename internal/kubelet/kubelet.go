package kubelet

import (
	"context"
	"errors"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
)

// A Kubelet is the agent of one node. Call Run once, and Close after it has returned. The other
// methods are safe for concurrent use, before and during Run.
type Kubelet struct {
	env       *env
	objects   *objectGroup
	resources *resourceGroup
	volumes   *volumeGroup
	pods      *podGroup
	sources   *sourceGroup
	analyzer  *analyzerGroup
	reclaim   *reclaimGroup
	node      *nodeGroup
	servers   *serverGroup

	statCalls fscall.Tracker // used by NextStartProblems
}

// New constructs a Kubelet. No component starts before Run is called.
func New(cfg Config) (_ *Kubelet, err error) {
	runtime, err := dialRuntime(&cfg)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, runtime.close())
		}
	}()

	env, err := newEnv(cfg, runtime)
	if err != nil {
		return nil, err
	}
	resources, err := newResourceGroup(env)
	if err != nil {
		return nil, err
	}
	return assemble(env, resources)
}

// assemble constructs the other groups on the host's runtime and resources, and connects them.
func assemble(env *env, resources *resourceGroup) (*Kubelet, error) {
	// Each group depends only on the groups above it.
	objects := newObjectGroup(env)
	volumes := newVolumeGroup(env, objects, resources)
	pods, err := newPodGroup(env, objects, resources, volumes)
	if err != nil {
		return nil, err
	}

	sources := newSourceGroup(env, objects, pods)
	analyzer, err := newAnalyzerGroup(env, objects, resources, volumes, pods)
	if err != nil {
		return nil, err
	}
	reclaim := newReclaimGroup(env, resources, pods, analyzer)
	node := newNodeGroup(env, resources, volumes, pods, reclaim)
	servers := newServerGroup(env, resources, pods, analyzer)

	shuttingDown := podadmit.ShutdownHandler(node.shutdown.Err)
	fitsNode := podadmit.RecheckStaleNode(env.nodeState.Refresh, podadmit.NodeHandler(podadmit.NodeSource{
		Node:          env.nodeInfo.Node,
		Devices:       resources.devices,
		Pressure:      reclaim.evictions.Blocking,
		AppArmor:      hoststats.AppArmor,
		UnsafeSysctls: env.UnsafeSysctls,
	}))
	pods.resizeAdmission.Append(shuttingDown, fitsNode) // A resize changes no devices, ports or exclusive CPUs.

	// The first handler that does not admit a pod decides. As upstream, devices are allocated
	// before the pod is checked against the node's resources. CPUs come last, so that a critical pod
	// can preempt others for them, and a rejected pod never shrinks the shared pool.
	pods.admission.Append(
		shuttingDown,
		podadmit.DeviceHandler(resources.devices),
		fitsNode,
		hostPortHandler(env.AdmitPorts),
		podadmit.CPUHandler(resources.cpus.Admit),
	)

	return &Kubelet{
		env: env, objects: objects, resources: resources, volumes: volumes, pods: pods,
		sources: sources, analyzer: analyzer, reclaim: reclaim, node: node, servers: servers,
	}, nil
}

// Run runs the node's pods until ctx is done or a component fails. It returns after every
// component has stopped. The pods continue to run.
func (k *Kubelet) Run(ctx context.Context) error {
	var components rungroup.Group
	k.listComponents(components.Add)
	return components.Run(ctx)
}

// listComponents calls add for each component. Components start without waiting for each other, and stop
// one by one from the bottom up. Each is therefore listed before the components that give it work.
func (k *Kubelet) listComponents(add func(name string, run func(context.Context) error)) {
	// These stop last, to record what the others do while stopping. The checkpointer saves once
	// more before it returns.
	add("events", k.env.runEvents)
	if k.env.checkpointer != nil {
		add("checkpoint", k.env.checkpointer.Run)
	}

	// These do not depend on the sync loop, and serve the pod workers until those have stopped. The
	// pod status manager then flushes the workers' last statuses.
	add("node allocatable", k.resources.allocatable.Run)
	add("objects", k.objects.store.Run)
	add("pod certificates", k.objects.certificates.Run)
	add("node status", k.node.reporter.Run)
	add("pod status", k.pods.statuses.Run)
	if !k.env.noAPI {
		add("mirror pods", k.pods.mirrors.Run)
	}

	add("node registration", k.pods.triggerMirrorsOn(k.env.nodeState.Registered()))
	add("CSI node", k.volumes.csiNode.Run)
	add("volumes", k.volumes.manager.Run)
	add("plugins", k.runPlugins)
	add("CPUs", k.resources.cpus.Run)
	add("devices", k.resources.devices.Run)

	// A worker waits for a fresh status before each sync. The pod lifecycle event generator (PLEG)
	// provides that status, so it must outlive the workers.
	add("PLEG", k.env.runtime.pleg.Run)
	add("pod workers", k.runWorkers)

	// These observe the pods or send requests to the workers, and stop before the workers do.
	if k.analyzer.layers != nil {
		add("layers", k.analyzer.layers.Run)
	}
	add("pod files", k.analyzer.podFiles.Run)
	add("evictions", k.reclaim.evictions.Run)
	add("volume stats", k.analyzer.volumeStats.Run)
	add("stats", k.analyzer.stats.Run)
	add("system OOM", k.analyzer.systemOOM.Run)
	add("probes", k.pods.prober.Run)
	add("probe results", k.pods.forwardProbeResults)
	add("sync loop", k.pods.loop.Run)
	add("node shutdown", k.node.shutdown.Run)
	add("image GC", k.reclaim.images.Run)
	add("log rotation", k.reclaim.logs.Run)

	// The inputs stop first, so that no new work arrives. A source blocks until the sync loop
	// accepts its pods, so the loop must outlive the sources.
	add("image gate", k.sources.imageGate.Run)
	add("file source", k.sources.file.Run)
	add("URL source", k.sources.url.Run)
	add("API source", k.sources.api.Run)
	add("server", k.servers.http.Run)
	add("pod resources", k.servers.podResources.Run)
}

// Close closes the connections to the runtime.
func (k *Kubelet) Close() error { return k.env.runtime.close() }

// Ready returns a channel that is closed when the node is first reported ready.
func (k *Kubelet) Ready() <-chan struct{} { return k.env.nodeState.Ready() }

// Synced returns a channel that is closed when the sync loop has handled the first list of pods from
// every source: running pods have been adopted and missing ones are being started.
func (k *Kubelet) Synced() <-chan struct{} { return k.pods.loop.Synced() }

// Healthy returns an error if the sync loop has stalled.
func (k *Kubelet) Healthy() error { return k.pods.loop.Healthy() }

// Pods returns the node's pods with their latest status.
func (k *Kubelet) Pods() []*v1.Pod { return k.pods.loop.Pods() }

// IsTerminating reports whether a pod is being terminated. If it is still desired, it starts again
// afterwards.
func (k *Kubelet) IsTerminating(uid types.UID) bool { return k.pods.workers.IsTerminating(uid) }

// APISource returns the state of the pod source "api".
func (k *Kubelet) APISource() podsource.State {
	state := k.sources.api.State()
	if lastContact, ok := k.env.checkpointer.Since(); ok {
		state.RestoredFrom = lastContact
	}
	return state
}

// OnImagesImported triggers a sync of the pods that use any of refs, the fully qualified names of
// images that were added to the runtime without a pull.
func (k *Kubelet) OnImagesImported(refs []string) {
	k.sources.imageGate.Trigger()
	for _, pod := range k.pods.loop.Pods() {
		if criconfig.UsesAnyImage(pod, refs) {
			k.pods.workers.Trigger(pod.UID)
		}
	}
}

// OnContainerExit requests an inspection of a pod, for an exit that the runtime's event stream has yet to report.
func (k *Kubelet) OnContainerExit(uid types.UID) { k.env.runtime.pleg.NotifyExit(uid) }
