package kubelet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/credentialprovider"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/mirror"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podstatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/prober"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/syncloop"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/userns"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

// podGroup runs the pods. The sync loop dispatches changes to the workers, each worker calls the
// syncer for its pod, and the syncer reports the result to the status manager.
type podGroup struct {
	loop     *syncloop.Loop
	workers  *podworker.Workers
	syncer   *podsync.Syncer
	statuses *podstatus.Manager
	prober   *prober.Prober
	freezer  *freezer.Freezer
	mirrors  *mirror.Manager
	journal  *journal.Recorder
	gate     *succession.Gate // see Kubelet.GuardData; may be nil

	dirs         *poddir.Dirs
	pullRecords  *pullauth.Store
	probeMetrics *prometheus.Registry // served separately, at /metrics/probes

	admission       *podadmit.Chain
	resizeAdmission *podadmit.Chain
	// changed is published when the set of pods changes.
	changed *topic

	retainedImages func() (names []string, known bool) // see Kubelet.RetainImages; may be nil
}

func newPodGroup(e *env, objects *objectGroup, resources *resourceGroup, volumes *volumeGroup) (*podGroup, error) {
	criNode, err := newCRINode(e, resources)
	if err != nil {
		return nil, err
	}
	pullRecords, err := pullauth.NewStore(e.Dir, e.Metrics)
	if err != nil {
		return nil, err
	}
	dirs := poddir.New(e.Dir, e.LogDir).WithLinks(e.LogLinks)

	podFreezer := newFreezer(e, resources)
	probeMetrics := prometheus.NewRegistry()
	probes := prober.New(prober.Config{
		Handler:  prober.NewHandler(e.runtime.client),
		Statuses: e.runtime.cache,
		Reported: e.podView,
		Frozen:   podFreezer.FrozenSince,
		HostIP:   e.nodeInfo.HostIP,
		Events:   e.events,
		Metrics:  probeMetrics,
		Log:      e.logger("prober"),
	})

	devices := allDevices{resources.devices, resources.claims}
	statuses := podstatus.New(podstatus.Config{
		Pods:             e.Client.Pods,
		Terminating:      e.podView.isTerminating,
		CouldHaveRunning: e.podView.couldHaveRunning,
		Probes:           probes,
		HostIPs:          e.nodeInfo.HostIPs,
		Devices:          devices.health,
		StartDelay:       e.StatusStartDelay,
		Log:              e.logger("podstatus"),
	})

	exits := newJournal(e, dirs)
	syncer := newSyncer(e, objects, podsync.Config{
		Runtime:          withMarks(&e.Config, e.runtime.client, e.runtime.oomVictims),
		Node:             criNode,
		NetworkReady:     e.nodeState.NetworkErr,
		Objects:          objects.store,
		Services:         e.services(objects),
		Volumes:          lockAwareVolumes{volumes.manager, podFreezer},
		Cgroups:          resources.podCgroups,
		Devices:          devices,
		ResizeMemory:     volumes.inTree.ResizeMemory,
		PrepareClaims:    resources.claims.Prepare,
		WaitDrained:      e.WaitDrained,
		Users:            userns.New(userns.Config{Dir: e.Dir, PerPod: e.UserIDsPerPod}),
		Dirs:             dirs,
		Probes:           probes,
		Statuses:         statuses,
		Journal:          exits,
		Pulls:            e.ImagePulls,
		Records:          pullRecords,
		ImageCredentials: e.ImageCredentials,
		MaxCrashBackoff:  e.MaxRestartPeriod,
		Recorder:         e.events,
		Metrics:          e.Metrics,
		Log:              e.logger("podsync"),
	})

	// Each wrapper adds one step to a pod's termination. The last wrapper is called first.
	var wrapped podworker.Syncer = unpreparingSyncer{syncer, resources.claims}
	wrapped = detachingSyncer{wrapped, volumes.inTree.DetachDeepSubPaths}
	wrapped = drainingSyncer{wrapped, e.WaitDrained}
	wrapped = thawingSyncer{wrapped, podFreezer}
	workers := podworker.New(podworker.Config{
		Syncer:     wrapped,
		Cache:      e.runtime.cache,
		BeforeSync: e.runtime.pleg.DeferInspection,
		Refresh:    e.runtime.refresh,
		Busy: func(uid types.UID) {
			status, _ := e.runtime.cache.Get(uid) // a failed inspection still returns the last known status
			statuses.Refresh(uid, status)
		},
		RetryAt:  func(pod *v1.Pod) (time.Time, bool) { return syncer.RetryAt(pod.UID) },
		Deadline: statuses.Deadline,
		Resync:   e.SyncFrequency,
		Finished: statuses.SetTerminated,
		Recorder: e.events,
		Metrics:  e.Metrics,
		Log:      e.logger("podworker"),
	})
	objects.store.Subscribe(workers.Trigger)
	resources.cpusChanged.subscribe(workers.Trigger)
	resources.devicesChanged.subscribe(workers.Trigger)

	mirrors := mirror.New(mirror.Config{
		Pods:     e.Client.Pods,
		Node:     e.NodeName,
		NodeUID:  e.nodeInfo.UID,
		Recorder: e.events,
		Log:      e.logger("mirror"),
	})

	admission := new(podadmit.Chain)
	resizeAdmission := new(podadmit.Chain)
	changed := new(topic)
	changed.subscribe(e.checkpointer.Trigger)
	changed.subscribe(resources.cpus.PodsPublished)
	loop := syncloop.New(syncloop.Config{
		Desired:     desired.New(sourceNames(e)...),
		Runtime:     e.runtime.pleg,
		Events:      e.runtime.pleg.Events(),
		Workers:     workers,
		Known:       workers.Known,
		PodFinished: workers.PodFinished(),
		Statuses:    statuses,
		Store:       statuses,
		Resizes:     statuses,
		Mirrors:     mirrors,
		Admit: func(pod *v1.Pod, others []*v1.Pod) syncloop.Verdict {
			return syncloop.Verdict(admission.Admit(pod, others))
		},
		AdmitResize: func(pod *v1.Pod, others []*v1.Pod) syncloop.Verdict {
			return syncloop.Verdict(resizeAdmission.Admit(pod, others))
		},
		CheckResize:   resources.cpus.CheckResize,
		Decided:       resources.devices.Decided(),
		NodeRefreshed: e.nodeState.Refreshed(),
		Preempted:     newPreemptionCounter(e.Metrics),
		Sweep: func(ctx context.Context, known func(types.UID) bool) error {
			volumesErr := volumes.manager.Sweep(ctx, known)
			logsErr := dirs.SweepLogs(known) // independent of the volumes
			if err := errors.Join(volumesErr, logsErr); err != nil {
				return err
			}
			return resources.cgroups.Sweep(ctx, known)
		},
		Published: changed.publish,
		Node:      e.nodeInfo.Reference(),
		Recorder:  e.events,
		Log:       e.logger("syncloop"),
	})
	e.Metrics.MustRegister(podworker.NewCollector(podworker.CollectorConfig{Node: e.NodeName, Pods: loop.Pods, Workers: workers.Snapshot}))

	g := &podGroup{
		loop: loop, workers: workers, syncer: syncer, statuses: statuses, prober: probes, freezer: podFreezer, mirrors: mirrors,
		journal: exits, dirs: dirs, pullRecords: pullRecords, probeMetrics: probeMetrics,
		admission: admission, resizeAdmission: resizeAdmission, changed: changed,
	}
	e.podView.attach(g)
	return g, nil
}

// newSyncer adds the optional dependencies to cfg and returns its Syncer.
func newSyncer(e *env, objects *objectGroup, cfg podsync.Config) *podsync.Syncer {
	cfg.LocalImageFallback = e.LocalImageFallback
	cfg.ImagePins = e.ImagePins
	cfg.FingerprintKey = e.FingerprintKey
	if e.CoverDeclaredVolumes {
		cfg.DeclaredVolumes = declaredVolumes{e.runtime.client}
	}
	if e.checkpointer != nil {
		cfg.Offline = e.checkpointer.Restored
	}
	if e.CredentialProviders != nil {
		cfg.Providers = credentialprovider.New(credentialprovider.Config{
			Providers: e.CredentialProviders,
			Accounts:  objects.store,
			Metrics:   e.Metrics,
			Log:       e.logger("credentialprovider"),
		})
	}
	if e.HostPorts != nil {
		cfg.HostPorts = e.HostPorts
	}
	return podsync.New(cfg)
}

// newCRINode returns a function that provides the node properties which a pod's CRI configuration
// depends on. It creates the directory of seccomp profiles, at upstream's path.
func newCRINode(e *env, resources *resourceGroup) (func() *criconfig.Node, error) {
	fixed := criconfig.Node{
		ExternalCloud:        e.Node.Registration.ExternalCloud,
		CgroupV2:             resources.cgroups.V2(),
		SingleProcessOOMKill: e.SingleProcessOOMKill != nil && *e.SingleProcessOOMKill,
		LimitedSwap:          e.LimitedSwap && resources.cgroups.LimitsSwap(),
		NoSwap:               e.NoSwap && resources.cgroups.HasSwapLimits(), // a wrong guess would fail every container
		NoCPUQuota:           e.NoCPUQuota,
		CPUPeriod:            e.CPUPeriod,
		CPUSets:              resources.cpus.CPUSets,
		SeccompDefault:       e.SeccompDefault,
		SeccompDir:           filepath.Join(e.Dir, "seccomp"),
		DefaultSysctls:       e.DefaultSysctls,
		HiddenPaths:          e.host().ThermalThrottle(),
		ServiceHost:          e.ServiceHost,
		ServicePort:          e.ServicePort,
		APIClusterIP:         e.APIClusterIP,
		ClusterDomain:        e.ClusterDomain,
		ClusterDNS:           e.ClusterDNS,
		PodLogs:              e.LogDir,
	}
	if e.LimitedSwap && !fixed.LimitedSwap {
		e.logger("podsync").Warn("swapBehavior LimitedSwap has no effect: it needs cgroup v2 with swap accounting")
	}

	if err := os.MkdirAll(fixed.SeccompDir, 0o750); err != nil {
		return nil, fmt.Errorf("create the seccomp profile directory: %w", err)
	}
	hostDNS := newHostDNS(e)
	return func() *criconfig.Node {
		node := e.nodeInfo.CRINode(fixed)
		node.HostDNS = hostDNS()
		if e.Forwarder.IsValid() {
			node.HostDNS.Servers = []string{e.Forwarder.String()}
		}
		return node
	}, nil
}

// newHostDNS returns a function that provides the resolver settings which pods inherit.
func newHostDNS(e *env) func() criconfig.DNS {
	switch {
	case e.ResolvConf == nil:
		return hoststats.NewResolver("", e.logger("hoststats")).DNS
	case *e.ResolvConf == "":
		// A resolver without a configuration queries localhost, which in a pod is the pod itself.
		return func() criconfig.DNS { return criconfig.DNS{Servers: []string{"127.0.0.1"}, Searches: []string{"."}} }
	default:
		return hoststats.NewResolver(*e.ResolvConf, e.logger("hoststats")).DNS
	}
}

// newPreemptionCounter returns a function that counts a preemption in upstream's metric.
func newPreemptionCounter(metrics prometheus.Registerer) func(resource string) {
	preemptions := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "kubelet_preemptions",
		Help: "Cumulative number of pod preemptions by preemption resource",
	}, []string{"preemption_signal"})
	metrics.MustRegister(preemptions)
	return func(resource string) { preemptions.WithLabelValues(resource).Inc() }
}

// forwardProbeResults triggers a sync of each pod whose probe result changes, until ctx is done.
func (g *podGroup) forwardProbeResults(ctx context.Context) error {
	for {
		select {
		case uid := <-g.prober.Updates():
			g.workers.Trigger(uid)
		case <-ctx.Done():
			return nil
		}
	}
}

// triggerMirrorsOn returns a component that triggers the mirror manager when the node is
// registered. A mirror pod needs the Node's UID for its owner reference.
func (g *podGroup) triggerMirrorsOn(registered <-chan struct{}) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-registered:
			g.mirrors.Trigger()
			<-ctx.Done()
		case <-ctx.Done():
		}
		return nil
	}
}
