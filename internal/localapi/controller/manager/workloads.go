package manager

import (
	"context"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/scale"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/kubernetes/pkg/controller/cronjob"
	"k8s.io/kubernetes/pkg/controller/daemon"
	"k8s.io/kubernetes/pkg/controller/deployment"
	"k8s.io/kubernetes/pkg/controller/disruption"
	"k8s.io/kubernetes/pkg/controller/job"
	"k8s.io/kubernetes/pkg/controller/podautoscaler"
	"k8s.io/kubernetes/pkg/controller/podautoscaler/metrics"
	"k8s.io/kubernetes/pkg/controller/replicaset"
	"k8s.io/kubernetes/pkg/controller/replication"
	"k8s.io/kubernetes/pkg/controller/statefulset"
	"k8s.io/kubernetes/pkg/controller/ttlafterfinished"
	resourcemetrics "k8s.io/metrics/pkg/client/clientset/versioned/typed/metrics/v1beta1"
	"k8s.io/metrics/pkg/client/custom_metrics"
	"k8s.io/metrics/pkg/client/external_metrics"
)

// workloadWorkers is how many objects of one kind are synced at a time.
const workloadWorkers = 2

// Upstream's defaults.
const (
	daemonPodBackoff    = time.Second
	daemonPodMaxBackoff = 15 * time.Minute

	hpaSyncPeriod             = 15 * time.Second
	hpaDownscaleStabilization = 5 * time.Minute
	hpaTolerance              = 0.1
	hpaCPUInitialization      = 5 * time.Minute
	hpaInitialReadinessDelay  = 30 * time.Second
)

func (m *Manager) workloadControllers() []descriptor {
	return []descriptor{
		{"deployments", on("deployments.apps"), m.deployments},
		// Starting with the first Deployment saves its first rollout a wait.
		{"replicaSets", on("replicasets.apps", "deployments.apps"), m.replicaSets},
		{"replicationControllers", on("replicationcontrollers"), m.replicationControllers},
		{"statefulSets", on("statefulsets.apps"), m.statefulSets},
		{"daemonSets", on("daemonsets.apps"), m.daemonSets},
		// The pods of a deleted Job have a finalizer that only this controller removes.
		{"jobs", on("jobs.batch", "pods"), m.jobs},
		{"ttlAfterFinished", on("jobs.batch"), m.ttlAfterFinished},
		{"cronJobs", on("cronjobs.batch"), m.cronJobs},
		{"horizontalPodAutoscalers", on("horizontalpodautoscalers.autoscaling"), m.horizontalPodAutoscalers},
		{"disruptionBudgets", on("poddisruptionbudgets.policy"), m.disruptionBudgets},
	}
}

func (m *Manager) deployments(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := deployment.NewDeploymentController(ctx, f.Apps().V1().Deployments(), f.Apps().V1().ReplicaSets(), f.Core().V1().Pods(), m.cfg.Client)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) replicaSets(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := replicaset.NewReplicaSetController(ctx, f.Apps().V1().ReplicaSets(), f.Core().V1().Pods(), m.cfg.Client, replicaset.BurstReplicas)
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) replicationControllers(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := replication.NewReplicationManager(ctx, f.Core().V1().Pods(), f.Core().V1().ReplicationControllers(), m.cfg.Client, replication.BurstReplicas)
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) statefulSets(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := statefulset.NewStatefulSetController(ctx, f.Core().V1().Pods(), f.Apps().V1().StatefulSets(),
		f.Core().V1().PersistentVolumeClaims(), f.Apps().V1().ControllerRevisions(), m.cfg.Client)
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) daemonSets(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := daemon.NewDaemonSetsController(ctx, f.Apps().V1().DaemonSets(), f.Apps().V1().ControllerRevisions(),
		f.Core().V1().Pods(), f.Core().V1().Nodes(), m.cfg.Client, flowcontrol.NewBackOff(daemonPodBackoff, daemonPodMaxBackoff))
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) jobs(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	// The last two informers are for an alpha feature that is off.
	c, err := job.NewController(ctx, m.cfg.Client, f.Core().V1().Pods(), f.Batch().V1().Jobs(), nil, nil)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) ttlAfterFinished(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	return loops(workers(ttlafterfinished.New(ctx, f.Batch().V1().Jobs(), m.cfg.Client).Run, 1)), nil
}

func (m *Manager) cronJobs(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := cronjob.NewControllerV2(ctx, f.Batch().V1().Jobs(), f.Batch().V1().CronJobs(), m.cfg.Client)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) horizontalPodAutoscalers(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	scales, err := m.scaleClient()
	if err != nil {
		return nil, err
	}
	resource, err := resourcemetrics.NewForConfig(m.cfg.REST)
	if err != nil {
		return nil, err
	}
	external, err := external_metrics.NewForConfig(m.cfg.REST)
	if err != nil {
		return nil, err
	}
	customAPIs := custom_metrics.NewAvailableAPIsGetter(m.cfg.Client.Discovery())
	c := podautoscaler.NewHorizontalController(ctx, m.cfg.Client.CoreV1(), scales, m.cfg.Client.AutoscalingV2(), m.cfg.Mapper,
		metrics.NewRESTMetricsClient(resource, custom_metrics.NewForConfig(m.cfg.REST, m.cfg.Mapper, customAPIs), external),
		f.Autoscaling().V2().HorizontalPodAutoscalers(), f.Core().V1().Pods(),
		hpaSyncPeriod, hpaDownscaleStabilization, hpaTolerance, hpaCPUInitialization, hpaInitialReadinessDelay)
	return loops(workers(c.Run, workloadWorkers), func(ctx context.Context) {
		custom_metrics.PeriodicallyInvalidate(customAPIs, hpaSyncPeriod, ctx.Done())
	}), nil
}

func (m *Manager) disruptionBudgets(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	scales, err := m.scaleClient()
	if err != nil {
		return nil, err
	}
	apps := f.Apps().V1()
	c := disruption.NewDisruptionController(ctx, f.Core().V1().Pods(), f.Policy().V1().PodDisruptionBudgets(),
		f.Core().V1().ReplicationControllers(), apps.ReplicaSets(), apps.Deployments(), apps.StatefulSets(),
		m.cfg.Client, m.cfg.Mapper, scales, m.cfg.Client.Discovery())
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) scaleClient() (scale.ScalesGetter, error) {
	// NewForConfig modifies its argument. Custom resources accept only JSON.
	config := rest.CopyConfig(m.cfg.REST)
	config.ContentConfig = rest.ContentConfig{}
	return scale.NewForConfig(config, m.cfg.Mapper, dynamic.LegacyAPIPathResolverFunc, scale.NewDiscoveryScaleKindResolver(m.cfg.Client.Discovery()))
}
