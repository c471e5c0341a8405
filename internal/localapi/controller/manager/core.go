package manager

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/quota/v1/generic"
	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/certificates/cleaner"
	"k8s.io/kubernetes/pkg/controller/certificates/rootcacertpublisher"
	"k8s.io/kubernetes/pkg/controller/clusterroleaggregation"
	"k8s.io/kubernetes/pkg/controller/namespace"
	"k8s.io/kubernetes/pkg/controller/resourcequota"
	"k8s.io/kubernetes/pkg/controller/serviceaccount"
	quotaevaluator "k8s.io/kubernetes/pkg/quota/v1/evaluator/core"
	quotainstall "k8s.io/kubernetes/pkg/quota/v1/install"
	"k8s.io/utils/clock"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/podgc"
)

// Upstream's defaults.
const (
	namespaceResync = 5 * time.Minute
	quotaResync     = 5 * time.Minute
	// podCertificateRequestTTL is how long a PodCertificateRequest is retained.
	podCertificateRequestTTL = 15 * time.Minute
)

func (m *Manager) coreControllers() []descriptor {
	return []descriptor{
		{"restMapper", nil, m.mapperReset},
		{"namespaces", nil, m.namespaces},
		{"serviceAccounts", nil, m.serviceAccounts},
		{"rootCA", nil, m.rootCAPublisher},
		{"clusterRoleAggregation", nil, m.clusterRoleAggregation},
		{"garbageCollector", nil, m.garbageCollector},
		{"binder", nil, m.binder},
		{"podGC", on("pods"), m.podGC},
		{"resourceQuotas", on("resourcequotas"), m.resourceQuotas},
		{"podCertificateRequests", on("podcertificaterequests.certificates.k8s.io"), m.podCertificateRequestCleaner},
	}
}

func (m *Manager) mapperReset(context.Context, informers.SharedInformerFactory) (runFunc, error) {
	return loops(func(ctx context.Context) { wait.Until(m.cfg.Mapper.Reset, discoveryPeriod, ctx.Done()) }), nil
}

func (m *Manager) namespaces(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := namespace.NewNamespaceController(ctx, m.cfg.Client, m.metadata, m.cfg.Client.Discovery().ServerPreferredNamespacedResources,
		f.Core().V1().Namespaces(), namespaceResync, corev1.FinalizerKubernetes)
	return loops(workers(c.Run, 2)), nil
}

func (m *Manager) serviceAccounts(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := serviceaccount.NewServiceAccountsController(klog.FromContext(ctx), f.Core().V1().ServiceAccounts(), f.Core().V1().Namespaces(),
		m.cfg.Client, serviceaccount.DefaultServiceAccountsControllerOptions())
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) rootCAPublisher(_ context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := rootcacertpublisher.NewPublisher(f.Core().V1().ConfigMaps(), f.Core().V1().Namespaces(), m.cfg.Client, m.cfg.RootCA)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) clusterRoleAggregation(_ context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := clusterroleaggregation.NewClusterRoleAggregation(f.Rbac().V1().ClusterRoles(), m.cfg.Client.RbacV1())
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) binder(_ context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	return binder.New(binder.Config{Client: m.cfg.Client, Informers: f, Node: m.cfg.Node, Log: m.cfg.Log}).Run, nil
}

func (m *Manager) podGC(_ context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	return podgc.New(podgc.Config{Client: m.cfg.Client, Informers: f, Log: m.cfg.Log}).Run, nil
}

func (m *Manager) resourceQuotas(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	// Upstream's configuration for controllers assumes that resource.k8s.io is
	// served, and would watch it forever.
	evaluators, err := quotaevaluator.NewEvaluators(generic.ListerFuncForResourceFunc(f.ForResource), f, m.cfg.Served)
	if err != nil {
		return nil, err
	}
	discover := m.cfg.Client.Discovery().ServerPreferredNamespacedResources
	c, err := resourcequota.NewController(ctx, &resourcequota.ControllerOptions{
		QuotaClient:               m.cfg.Client.CoreV1(),
		ResourceQuotaInformer:     f.Core().V1().ResourceQuotas(),
		ResyncPeriod:              func() time.Duration { return quotaResync },
		InformerFactory:           serverInformers{m.anyInformers, m.cfg.InformersStop},
		ReplenishmentResyncPeriod: func() time.Duration { return 0 },
		DiscoveryFunc:             discover,
		IgnoredResourcesFunc:      quotainstall.DefaultIgnoredResources,
		InformersStarted:          m.ready,
		Registry:                  generic.NewRegistry(evaluators),
		UpdateFilter:              quotainstall.DefaultUpdateFilter(),
	})
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1), func(ctx context.Context) { c.Sync(ctx, discover, discoveryPeriod) }), nil
}

func (m *Manager) podCertificateRequestCleaner(_ context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := cleaner.NewPCRCleanerController(m.cfg.Client, f.Certificates().V1().PodCertificateRequests(), clock.RealClock{},
		podCertificateRequestTTL, podCertificateRequestTTL/3)
	return loops(workers(c.Run, 1)), nil
}
