package manager

import (
	"context"

	"k8s.io/client-go/informers"
	"k8s.io/kubernetes/pkg/controller/endpoint"
	"k8s.io/kubernetes/pkg/controller/endpointslice"
	"k8s.io/kubernetes/pkg/controller/endpointslicemirroring"
	"k8s.io/kubernetes/pkg/controller/servicecidrs"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/kubernetesservice"
)

// Upstream's defaults.
const (
	maxEndpointsPerSlice          = 100
	maxMirroredEndpointsPerSubset = 1000
)

func (m *Manager) serviceControllers() []descriptor {
	return []descriptor{
		{"kubernetesService", nil, m.kubernetesService},
		{"endpoints", on("services", "endpoints"), m.endpoints},
		{"endpointSlices", on("services"), m.endpointSlices},
		{"endpointSliceMirroring", on("endpoints"), m.endpointSliceMirroring},
		{"serviceCIDRs", on("servicecidrs.networking.k8s.io"), m.serviceCIDRs},
	}
}

func (m *Manager) kubernetesService(_ context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	return kubernetesservice.New(kubernetesservice.Config{Client: m.cfg.Client, Informers: f, Endpoint: m.cfg.APIService, Log: m.cfg.Log}).Run, nil
}

func (m *Manager) endpoints(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	core := f.Core().V1()
	c := endpoint.NewEndpointController(ctx, core.Pods(), core.Services(), core.Endpoints(), m.cfg.Client, 0)
	return loops(workers(c.Run, 2)), nil
}

func (m *Manager) endpointSlices(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	core := f.Core().V1()
	c := endpointslice.NewController(ctx, core.Pods(), core.Services(), core.Nodes(), f.Discovery().V1().EndpointSlices(),
		maxEndpointsPerSlice, m.cfg.Client, 0)
	return loops(workers(c.Run, 2)), nil
}

func (m *Manager) endpointSliceMirroring(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := endpointslicemirroring.NewController(ctx, f.Core().V1().Endpoints(), f.Discovery().V1().EndpointSlices(), f.Core().V1().Services(),
		maxMirroredEndpointsPerSubset, m.cfg.Client, 0)
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) serviceCIDRs(ctx context.Context, f informers.SharedInformerFactory) (runFunc, error) {
	c := servicecidrs.NewController(ctx, f.Networking().V1().ServiceCIDRs(), f.Networking().V1().IPAddresses(), m.cfg.Client)
	return loops(workers(c.Run, 1)), nil
}
