package standalone

import (
	"context"
	"os"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/lib/heapkeeper"
	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/linux/sdnotify"
	"github.com/holdfast-dev/holdfast/internal/metricsserver"
	"github.com/holdfast-dev/holdfast/internal/network"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/imagedir"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/notifier"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/portcheck"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/replacements"
)

// A node holds the groups of components of a running node.
type node struct {
	*environment

	api        *apiServer
	runtime    *privateRuntime   // nil with an external runtime
	services   *network.Services // nil with an external runtime
	hostPorts  *portregistry.Registry
	kubelet    *nodeKubelet
	metricsAPI *metricsserver.Pipeline
	sources    *sources
	storage    *storage
	archives   *imagedir.Dir
	imageLists *imagedir.Lists
	snapshots  *nodesnapshot.Writer
	backups    *offsite.Scheduler // nil unless configured
	freezes    *freeze.Server

	monitor        *monitor.Monitor
	replacements   *replacements.Checker
	ports          *portcheck.Checker
	notifier       *notifier.Notifier  // nil unless configured
	heartbeat      *notifier.Heartbeat // likewise
	serviceManager *sdnotify.Notifier
	ready          chan struct{} // closed by announceReady
}

// newNode creates all components and binds their ports, but starts none. Each group is created from
// those before it.
func newNode(ctx context.Context, env *environment) (_ *node, err error) {
	if err := migrate.Files(env.stored()); err != nil {
		env.log.Warn("cannot migrate the files of an earlier release; will retry at the next start", "err", err)
	}

	n := &node{environment: env, ready: make(chan struct{})}
	if n.api, err = newAPIServer(ctx, env); err != nil {
		return nil, err
	}
	endpoint, err := newKubeletEndpoint(ctx, env, n.api)
	if err != nil {
		return nil, err
	}
	n.hostPorts = n.newPortRegistry()
	n.api.ConnectPorts(n.hostPorts.Admit)
	ports := []int{n.api.Port(), endpoint.Port()}
	if env.externalRuntime() {
		env.status.SetComponent(componentRuntime, control.External, env.cfg.ContainerRuntimeEndpoint)
	} else {
		if n.runtime, err = newRuntime(env, ports, n.reportExit); err != nil {
			return nil, err
		}
		if n.services, err = newServices(env, n.api, n.runtime, n.hostPorts); err != nil {
			return nil, err
		}
	}
	if n.storage, err = newStorage(env, n.api); err != nil {
		return nil, err
	}
	n.api.ConnectProvisioner(n.storage.provisioner.CheckClaim)
	admitPorts := func(pod *v1.Pod) error { return n.hostPorts.Admit(ctx, pod) }
	if n.kubelet, err = newKubelet(env, n.api, endpoint, n.storage, n.runtime, n.services, admitPorts); err != nil {
		return nil, err
	}
	n.api.ConnectKubelet(endpoint.Dial, n.kubelet.staticPods)
	if n.metricsAPI, err = newMetricsAPI(env, n.api, endpoint.Port()); err != nil {
		return nil, err
	}
	pins := newPinner(env, n.api, n.runtime, n.kubelet.Kubelet)
	if n.sources, err = newSources(env, n.api, n.runtime, n.services, n.kubelet.Kubelet, pins, n.hostPorts); err != nil {
		return nil, err
	}
	n.api.ConnectApplications(n.sources.apps.KeptPlaces, n.sources.apps.PrivilegedWorkloads)
	n.api.ConnectManifests(n.sources.objects.RevertWarning)
	if err := n.sources.connectWriters(n.api); err != nil {
		return nil, err
	}
	n.kubelet.SetImageUsers(n.imageUsers)
	n.imageLists = newImageLists(env, n.runtime, n.sources)
	n.archives = newArchives(env, n.runtime, n.sources, n.imageLists)
	n.snapshots = newSnapshotWriter(env, n.api, n.storage)
	if n.backups, err = newBackupScheduler(env); err != nil {
		return nil, err
	}
	n.freezes = newFreezeServer(env, n.kubelet, n.storage)

	// These report on the whole node.
	n.replacements = replacements.New(n.api.DryRunPod)
	n.ports = portcheck.New(portcheck.Refuses)
	if n.monitor, err = n.newMonitor(); err != nil {
		return nil, err
	}
	n.notifier = newNotifier(env, n.monitor)
	n.heartbeat = n.newHeartbeat()
	if n.serviceManager, err = n.newServiceManager(); err != nil {
		return nil, err
	}

	return n, env.saveSettings(n.api.Port(), endpoint.Port())
}

// run runs the components until ctx is done or one of them fails. They stop in reverse order.
func (n *node) run(ctx context.Context) error {
	var g rungroup.Group
	g.Add("host shutdown", n.prepareShutdown)
	if n.runtime != nil {
		g.Add(componentRuntime, n.status.Track(componentRuntime, n.runtime.Run, n.runtime.Ready()))
		n.services.AddEarly(&g, n.runtime.Ready())
	}
	n.api.add(&g, n.status)
	g.Add("host ports", n.hostPorts.Run)
	g.Add("problem events", n.sources.events.Run)
	// Before manifests are applied: a claim gets the default class at creation.
	g.AddReady("storage classes", n.storage.classes.Run, n.storage.classes.Tried())
	g.Add("objects", n.sources.objects.Run)
	if n.runtime != nil {
		// A pod that starts before the pause image is imported fails, and its backoff is much
		// longer than the import.
		g.AddReady("images", idle, n.runtime.Ready())
		n.services.AddLate(&g)
	} else {
		g.Add("network policies", func(ctx context.Context) error { return network.ReportUnenforced(ctx, n.cfg, n.api.admin, n.status) })
	}
	g.Add(componentKubelet, n.status.Track(componentKubelet, n.kubelet.Run, n.kubelet.Ready()))
	g.Add("claim freezes", n.freezes.Run) // stops first, so that no pod stays frozen
	// Until the kubelet is ready, the Node is missing or left over from the previous run.
	g.Add("metrics API", after(n.kubelet.Ready(), n.metricsAPI.Run))
	g.Add("provisioner", after(n.kubelet.Ready(), n.storage.runProvisioner))
	if !n.isFallback() { // With its last good settings, the node erases nothing.
		g.Add("trash", func(ctx context.Context) error { return n.storage.gate.ExpireTrash(ctx, n.logger("trash")) })
	}
	g.Add("standard paths", after(n.kubelet.Ready(), n.provideLogs))
	g.Add("image archives", n.archives.Run)
	g.Add("image pins", after(n.kubelet.Ready(), n.sources.pins.Run))
	g.Add("image lists", after(n.kubelet.Ready(), n.imageLists.Run))
	if n.runtime != nil {
		g.Add("restored images", n.loadRestoredImages)
	}
	n.addMigration(&g)
	n.addKeptSecrets(&g)
	n.sources.addReaders(&g)
	g.Add("readiness", n.announceReady)
	g.Add("monitor", n.monitor.Run)
	if n.notifier != nil {
		g.Add("notifications", n.notifier.Run)
	}
	if n.heartbeat != nil {
		g.Add("heartbeat", n.heartbeat.Run)
	}
	g.Add("snapshots", after(n.ready, n.snapshots.Run))
	if n.backups != nil {
		g.Add("backups", after(n.ready, n.backups.Run))
	}
	if n.cfg.LogFile != "" {
		g.Add("log file", logfile.New(logfile.Config{Path: n.cfg.LogFile, File: os.Stderr, Log: n.logger("logfile")}).Run)
	}
	g.Add("service manager", n.serviceManager.Run)
	g.Add("heap", heapkeeper.New(heapkeeper.Config{Ready: n.ready, Log: n.logger("heap")}).Run)
	return g.Run(ctx)
}

// idle is a component that only carries a readiness gate.
func idle(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// after delays run until ready is closed, without delaying later components.
func after(ready <-chan struct{}, run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-ready:
			return run(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}
