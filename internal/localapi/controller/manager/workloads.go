package manager

import (
	"context"
	"sync"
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

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/rescale"
)

// workloadWorkers is how many objects of one kind are synced at a time.
const workloadWorkers = 2

// setJobBatchPeriod shortens the time for which the Job controller collects changes before a sync. Upstream's second
// suits Jobs of thousands of pods, and on one node it is most of the time from a pod's exit to its Job's completion.
var setJobBatchPeriod = sync.OnceFunc(func() { job.SyncJobBatchPeriod = 100 * time.Millisecond })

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
		{"deployments", account("deployment-controller"), on("deployments.apps"), m.deployments},
		// This controller starts with the first Deployment, so that the first rollout does not wait for it.
		{"replicaSets", account("replicaset-controller"), on("replicasets.apps", "deployments.apps"), m.replicaSets},
		{"replicationControllers", account("replication-controller"), on("replicationcontrollers"), m.replicationControllers},
		{"statefulSets", account("statefulset-controller"), on("statefulsets.apps"), m.statefulSets},
		{"daemonSets", account("daemon-set-controller"), on("daemonsets.apps"), m.daemonSets},
		// The pods of a deleted Job have a finalizer that only this controller removes.
		{"jobs", account("job-controller"), on("jobs.batch", "pods"), m.jobs},
		{"ttlAfterFinished", account("ttl-after-finished-controller"), on("jobs.batch"), m.ttlAfterFinished},
		{"cronJobs", account("cronjob-controller"), on("cronjobs.batch"), m.cronJobs},
		{"horizontalPodAutoscalers", account("horizontal-pod-autoscaler"), on("horizontalpodautoscalers.autoscaling"), m.horizontalPodAutoscalers},
		{"disruptionBudgets", account("disruption-controller"), on("poddisruptionbudgets.policy"), m.disruptionBudgets},
	}
}

func (m *Manager) deployments(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := deployment.NewDeploymentController(ctx, f.Apps().V1().Deployments(), f.Apps().V1().ReplicaSets(), f.Core().V1().Pods(), client.Clientset)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, workloadWorkers), rescale.New(client.Clientset, f, m.cfg.Log).Run), nil
}

func (m *Manager) replicaSets(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := replicaset.NewReplicaSetController(ctx, f.Apps().V1().ReplicaSets(), f.Core().V1().Pods(), client.Clientset, replicaset.BurstReplicas)
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) replicationControllers(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := replication.NewReplicationManager(ctx, f.Core().V1().Pods(), f.Core().V1().ReplicationControllers(), client.Clientset, replication.BurstReplicas)
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) statefulSets(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := statefulset.NewStatefulSetController(ctx, f.Core().V1().Pods(), f.Apps().V1().StatefulSets(),
		f.Core().V1().PersistentVolumeClaims(), f.Apps().V1().ControllerRevisions(), client.Clientset)
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) daemonSets(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := daemon.NewDaemonSetsController(ctx, f.Apps().V1().DaemonSets(), f.Apps().V1().ControllerRevisions(),
		f.Core().V1().Pods(), f.Core().V1().Nodes(), client.Clientset, flowcontrol.NewBackOff(daemonPodBackoff, daemonPodMaxBackoff))
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) jobs(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	setJobBatchPeriod()
	// The last two informers are for an alpha feature that is off.
	c, err := job.NewController(ctx, client.Clientset, f.Core().V1().Pods(), f.Batch().V1().Jobs(), nil, nil)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, workloadWorkers)), nil
}

func (m *Manager) ttlAfterFinished(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	return loops(workers(ttlafterfinished.New(ctx, f.Batch().V1().Jobs(), client.Clientset).Run, 1)), nil
}

func (m *Manager) cronJobs(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := cronjob.NewControllerV2(ctx, f.Batch().V1().Jobs(), f.Batch().V1().CronJobs(), client.Clientset)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) horizontalPodAutoscalers(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	scales, err := m.scaleClient(client)
	if err != nil {
		return nil, err
	}

	resource, err := resourcemetrics.NewForConfig(client.config)
	if err != nil {
		return nil, err
	}

	external, err := external_metrics.NewForConfig(client.config)
	if err != nil {
		return nil, err
	}

	customAPIs := custom_metrics.NewAvailableAPIsGetter(client.Discovery())
	c := podautoscaler.NewHorizontalController(ctx, client.CoreV1(), scales, client.AutoscalingV2(), m.cfg.Mapper,
		metrics.NewRESTMetricsClient(resource, custom_metrics.NewForConfig(client.config, m.cfg.Mapper, customAPIs), external),
		f.Autoscaling().V2().HorizontalPodAutoscalers(), f.Core().V1().Pods(),
		hpaSyncPeriod, hpaDownscaleStabilization, hpaTolerance, hpaCPUInitialization, hpaInitialReadinessDelay)
	return loops(workers(c.Run, workloadWorkers), func(ctx context.Context) {
		custom_metrics.PeriodicallyInvalidate(customAPIs, hpaSyncPeriod, ctx.Done())
	}), nil
}

func (m *Manager) disruptionBudgets(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	scales, err := m.scaleClient(client)
	if err != nil {
		return nil, err
	}
	apps := f.Apps().V1()
	c := disruption.NewDisruptionController(ctx, f.Core().V1().Pods(), f.Policy().V1().PodDisruptionBudgets(),
		f.Core().V1().ReplicationControllers(), apps.ReplicaSets(), apps.Deployments(), apps.StatefulSets(),
		client.Clientset, m.cfg.Mapper, scales, client.Discovery())
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) scaleClient(client client) (scale.ScalesGetter, error) {
	// NewForConfig modifies its argument. Custom resources accept only JSON.
	config := rest.CopyConfig(client.config)
	config.ContentConfig = rest.ContentConfig{}
	return scale.NewForConfig(config, m.cfg.Mapper, dynamic.LegacyAPIPathResolverFunc, scale.NewDiscoveryScaleKindResolver(client.Discovery()))
}
