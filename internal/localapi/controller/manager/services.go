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
		{"kubernetesService", apiServer, nil, m.kubernetesService},
		{"endpoints", account("endpoint-controller"), on("services", "endpoints"), m.endpoints},
		{"endpointSlices", account("endpointslice-controller"), on("services"), m.endpointSlices},
		{"endpointSliceMirroring", account("endpointslicemirroring-controller"), on("endpoints"), m.endpointSliceMirroring},
		{"serviceCIDRs", account("service-cidrs-controller"), on("servicecidrs.networking.k8s.io"), m.serviceCIDRs},
	}
}

func (m *Manager) kubernetesService(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	return kubernetesservice.New(kubernetesservice.Config{Client: client.Clientset, Informers: f, Endpoint: m.cfg.APIService, Log: m.cfg.Log}).Run, nil
}

func (m *Manager) endpoints(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	core := f.Core().V1()
	c := endpoint.NewEndpointController(ctx, core.Pods(), core.Services(), core.Endpoints(), client.Clientset, 0)
	return loops(workers(c.Run, 2)), nil
}

func (m *Manager) endpointSlices(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	core := f.Core().V1()
	c := endpointslice.NewController(ctx, core.Pods(), core.Services(), core.Nodes(), f.Discovery().V1().EndpointSlices(),
		maxEndpointsPerSlice, client.Clientset, 0)
	return loops(workers(c.Run, 2)), nil
}

func (m *Manager) endpointSliceMirroring(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := endpointslicemirroring.NewController(ctx, f.Core().V1().Endpoints(), f.Discovery().V1().EndpointSlices(), f.Core().V1().Services(),
		maxMirroredEndpointsPerSubset, client.Clientset, 0)
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) serviceCIDRs(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := servicecidrs.NewController(ctx, f.Networking().V1().ServiceCIDRs(), f.Networking().V1().IPAddresses(), client.Clientset)
	return loops(workers(c.Run, 1)), nil
}
