package manager

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/quota/v1/generic"
	"k8s.io/client-go/informers"
	"k8s.io/kubernetes/pkg/controller"
	"k8s.io/kubernetes/pkg/controller/namespace"
	"k8s.io/kubernetes/pkg/controller/resourcequota"
	"k8s.io/kubernetes/pkg/controller/tainteviction"
	quotainstall "k8s.io/kubernetes/pkg/quota/v1/install"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/podgc"
)

// Upstream's defaults.
const (
	namespaceResync = 5 * time.Minute
	quotaResync     = 5 * time.Minute
)

func (m *Manager) coreControllers() []descriptor {
	return []descriptor{
		{"restMapper", controllerManager, nil, m.mapperReset},
		{"namespaces", account("namespace-controller"), nil, m.namespaces},
		{"garbageCollector", account("generic-garbage-collector"), nil, m.garbageCollector},
		{"binder", scheduler, nil, m.binder},
		{"podGC", account("pod-garbage-collector"), on("pods"), m.podGC},
		{"taintEviction", account("node-controller"), on("pods"), m.taintEviction},
		{"resourceQuotas", account("resourcequota-controller"), on("resourcequotas"), m.resourceQuotas},
		{"storageMigration", account("storage-version-migrator-controller"), on(migrationsResource), m.storageMigration},
	}
}

func (m *Manager) mapperReset(context.Context, client, informers.SharedInformerFactory) (runFunc, error) {
	return loops(func(ctx context.Context) { wait.Until(m.cfg.Mapper.Reset, discoveryPeriod, ctx.Done()) }), nil
}

func (m *Manager) namespaces(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := namespace.NewNamespaceController(ctx, client.Clientset, client.metadata, client.Discovery().ServerPreferredNamespacedResources,
		f.Core().V1().Namespaces(), namespaceResync, corev1.FinalizerKubernetes)
	return loops(workers(c.Run, 2)), nil
}

func (m *Manager) binder(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	m.scheduler = binder.New(binder.Config{
		Client: client.Clientset, Informers: f, Node: m.cfg.Node, CheckClaim: m.cfg.CheckClaim, AdmitPorts: m.cfg.AdmitPorts,
		KeptPlaces: m.cfg.KeptPlaces, Preemption: m.cfg.Preemption, Log: m.cfg.Log,
	})
	return m.scheduler.Run, nil
}

func (m *Manager) podGC(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	return podgc.New(podgc.Config{Client: client.Clientset, Informers: f, Log: m.cfg.Log}).Run, nil
}

// taintEviction deletes the pods that do not tolerate a NoExecute taint of their node.
func (m *Manager) taintEviction(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	pods := f.Core().V1().Pods()
	// Upstream's controller relies on this index without adding it.
	if err := controller.AddPodNodeNameIndexer(pods.Informer()); err != nil {
		return nil, err
	}
	c, err := tainteviction.New(ctx, client.Clientset, pods, f.Core().V1().Nodes(), "taint-eviction-controller")
	if err != nil {
		return nil, err
	}
	return loops(c.Run), nil
}

func (m *Manager) resourceQuotas(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	quota, err := quotainstall.NewQuotaConfigurationForControllers(generic.ListerFuncForResourceFunc(f.ForResource), f)
	if err != nil {
		return nil, err
	}

	discover := client.Discovery().ServerPreferredNamespacedResources
	c, err := resourcequota.NewController(ctx, &resourcequota.ControllerOptions{
		QuotaClient:               client.CoreV1(),
		ResourceQuotaInformer:     f.Core().V1().ResourceQuotas(),
		ResyncPeriod:              func() time.Duration { return quotaResync },
		InformerFactory:           m.anyInformers,
		ReplenishmentResyncPeriod: func() time.Duration { return 0 },
		DiscoveryFunc:             discover,
		IgnoredResourcesFunc:      quotainstall.DefaultIgnoredResources,
		InformersStarted:          m.ready,
		Registry:                  generic.NewRegistry(quota.Evaluators()),
		UpdateFilter:              quotainstall.DefaultUpdateFilter(),
	})
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1), func(ctx context.Context) { c.Sync(ctx, discover, discoveryPeriod) }), nil
}
