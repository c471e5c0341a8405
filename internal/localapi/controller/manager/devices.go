package manager

import (
	"context"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/devicetainteviction"
	"k8s.io/kubernetes/pkg/controller/resourceclaim"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

// deviceControllers implement dynamic resource allocation.
func (m *Manager) deviceControllers() []descriptor {
	const (
		claims    = "resourceclaims.resource.k8s.io"
		templates = "resourceclaimtemplates.resource.k8s.io"
	)
	return []descriptor{
		{"deviceWatch", scheduler, on(claims, templates, "deviceclasses.resource.k8s.io"), m.deviceWatch},
		{"resourceClaims", account("resource-claim-controller"), on(claims, templates), m.resourceClaims},
		{"deviceTaintEviction", account("device-taint-eviction-controller"), on(claims, "devicetaintrules.resource.k8s.io"), m.deviceTaintEviction},
	}
}

// deviceWatch makes the binder reconsider the pending pods when devices or their claims change.
func (m *Manager) deviceWatch(_ context.Context, _ client, f informers.SharedInformerFactory) (runFunc, error) {
	resource := f.Resource().V1()
	return controller.Loop{
		Name: "watch devices", Log: m.cfg.Log,
		Informers: []cache.SharedIndexInformer{
			resource.DeviceClasses().Informer(), resource.DeviceTaintRules().Informer(), resource.ResourceSlices().Informer(),
			resource.ResourceClaims().Informer(), resource.ResourceClaimTemplates().Informer(),
		},
		Reconcile: func(context.Context) error {
			m.scheduler.Notify()
			return nil
		},
	}.Run, nil
}

// resourceClaims creates claims from templates, and deallocates a claim after its last pod.
func (m *Manager) resourceClaims(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	resource := f.Resource().V1()
	// The missing informer is for PodGroups, whose feature is off.
	c, err := resourceclaim.NewController(klog.FromContext(ctx), client.Clientset, f.Core().V1().Pods(), nil,
		resource.ResourceClaims(), resource.ResourceClaimTemplates())
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

// deviceTaintEviction deletes the pods that do not tolerate a NoExecute taint of one of their devices.
func (m *Manager) deviceTaintEviction(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	resource := f.Resource().V1()
	c := devicetainteviction.New(client.Clientset, f.Core().V1().Pods(), resource.ResourceClaims(), resource.ResourceSlices(),
		resource.DeviceTaintRules(), resource.DeviceClasses(), "device-taint-eviction-controller")
	return func(ctx context.Context) error { return c.Run(ctx, 1) }, nil
}
