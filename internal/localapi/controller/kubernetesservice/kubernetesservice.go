// Package kubernetesservice maintains the Service default/kubernetes, through
// which pods reach the API, with its Endpoints and its EndpointSlice.
//
// The objects have the shape that kube-apiserver gives them. Upstream's
// controller is not used because it polls, and because it leaves the Service
// unchanged when the API's port changes.
package kubernetesservice

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

const (
	namespace   = metav1.NamespaceDefault
	name        = "kubernetes"
	portName    = "https"
	servicePort = 443
)

// An Endpoint says where the Service is and where it leads.
type Endpoint struct {
	// ClusterIP is the first address of the Service range.
	ClusterIP netip.Addr
	// Target is where pods reach the API. If its address is unset, or Kubernetes forbids it
	// in endpoints (as it does loopback), the Service has no endpoint.
	Target netip.AddrPort
}

// Config configures a Controller. All fields are required.
type Config struct {
	Client kubernetes.Interface
	// Informers is started by the caller after New.
	Informers informers.SharedInformerFactory
	Endpoint  Endpoint
	Log       *slog.Logger
}

// A Controller maintains the Service.
type Controller struct {
	cfg       Config
	services  corelisters.ServiceNamespaceLister
	endpoints corelisters.EndpointsNamespaceLister
	slices    discoverylisters.EndpointSliceNamespaceLister
	informers []cache.SharedIndexInformer
}

// New returns a Controller and registers its informers.
func New(cfg Config) *Controller {
	services := cfg.Informers.Core().V1().Services()
	endpoints := cfg.Informers.Core().V1().Endpoints()
	slices := cfg.Informers.Discovery().V1().EndpointSlices()
	return &Controller{
		cfg:       cfg,
		services:  services.Lister().Services(namespace),
		endpoints: endpoints.Lister().Endpoints(namespace),
		slices:    slices.Lister().EndpointSlices(namespace),
		informers: []cache.SharedIndexInformer{services.Informer(), endpoints.Informer(), slices.Informer()},
	}
}

// Run maintains the Service until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	return controller.Loop{
		Name: "publish the kubernetes Service", Log: c.cfg.Log, Informers: c.informers,
		Predicate: func(_, after any) bool { return after.(metav1.Object).GetName() == name },
		Reconcile: c.reconcile,
	}.Run(ctx)
}

func (c *Controller) reconcile(ctx context.Context) error {
	// The Service comes first: the endpoints controller deletes Endpoints that
	// have no Service.
	if err := c.reconcileService(ctx); err != nil {
		return fmt.Errorf("write the Service: %w", err)
	}
	// The Endpoints and the EndpointSlice are independent.
	errEndpoints := c.reconcileEndpoints(ctx)
	errSlice := c.reconcileSlice(ctx)
	if err := errors.Join(errEndpoints, errSlice); err != nil {
		return fmt.Errorf("write the endpoints: %w", err)
	}
	return nil
}

func (c *Controller) reconcileService(ctx context.Context) error {
	client := c.cfg.Client.CoreV1().Services(namespace)
	ports := []corev1.ServicePort{{
		Name: portName, Protocol: corev1.ProtocolTCP, Port: servicePort, TargetPort: intstr.FromInt32(c.targetPort()),
	}}
	service, err := c.services.Get(name)
	if apierrors.IsNotFound(err) {
		// After a restart the cache may lag; a failed creation would report the
		// cluster IP as allocated rather than the Service as existing.
		service, err = client.Get(ctx, name, metav1.GetOptions{})
	}

	switch {
	case apierrors.IsNotFound(err):
		_, err = client.Create(ctx, &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"provider": "kubernetes", "component": "apiserver"}},
			Spec:       corev1.ServiceSpec{ClusterIP: c.cfg.Endpoint.ClusterIP.String(), Ports: ports},
		}, metav1.CreateOptions{})
	case err == nil && !equality.Semantic.DeepEqual(service.Spec.Ports, ports):
		service = service.DeepCopy()
		service.Spec.Type = corev1.ServiceTypeClusterIP
		service.Spec.Ports = ports
		_, err = client.Update(ctx, service, metav1.UpdateOptions{})
	}
	return ignoreStale(err)
}

//nolint:staticcheck // Endpoints is deprecated, but clients still read it
func (c *Controller) reconcileEndpoints(ctx context.Context) error {
	client := c.cfg.Client.CoreV1().Endpoints(namespace)
	desired := &corev1.Endpoints{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelSkipMirror: "true"}},
	}
	if address := c.cfg.Endpoint.Target.Addr(); address.IsGlobalUnicast() {
		desired.Subsets = []corev1.EndpointSubset{{
			Addresses: []corev1.EndpointAddress{{IP: address.String()}},
			Ports:     []corev1.EndpointPort{{Name: portName, Protocol: corev1.ProtocolTCP, Port: c.targetPort()}},
		}}
	}

	current, err := c.endpoints.Get(name)
	switch {
	case apierrors.IsNotFound(err):
		_, err = client.Create(ctx, desired, metav1.CreateOptions{})
	case err == nil && !equality.Semantic.DeepEqual(current.Subsets, desired.Subsets):
		desired.ResourceVersion = current.ResourceVersion
		_, err = client.Update(ctx, desired, metav1.UpdateOptions{})
	}
	return ignoreStale(err)
}

func (c *Controller) reconcileSlice(ctx context.Context) error {
	client := c.cfg.Client.DiscoveryV1().EndpointSlices(namespace)
	desired := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new(portName), Protocol: new(corev1.ProtocolTCP), Port: new(c.targetPort())}},
	}
	if address := c.cfg.Endpoint.Target.Addr(); address.IsGlobalUnicast() {
		desired.Endpoints = []discoveryv1.Endpoint{{Addresses: []string{address.String()}, Conditions: discoveryv1.EndpointConditions{Ready: new(true)}}}
	}

	current, err := c.slices.Get(name)
	switch {
	case apierrors.IsNotFound(err):
		_, err = client.Create(ctx, desired, metav1.CreateOptions{})
	case err == nil && !sameTargets(current, desired):
		desired.ResourceVersion = current.ResourceVersion
		_, err = client.Update(ctx, desired, metav1.UpdateOptions{})
	}
	return ignoreStale(err)
}

func sameTargets(a, b *discoveryv1.EndpointSlice) bool {
	return equality.Semantic.DeepEqual(a.Endpoints, b.Endpoints) && equality.Semantic.DeepEqual(a.Ports, b.Ports)
}

func (c *Controller) targetPort() int32 { return int32(c.cfg.Endpoint.Target.Port()) }

// ignoreStale drops the errors of a write that was based on an outdated cache.
// The pending event triggers another reconciliation.
func ignoreStale(err error) error {
	if apierrors.IsAlreadyExists(err) || apierrors.IsConflict(err) {
		return nil
	}
	return err
}
