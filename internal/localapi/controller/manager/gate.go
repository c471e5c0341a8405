package manager

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/informers/admissionregistration"
	"k8s.io/client-go/informers/apps"
	"k8s.io/client-go/informers/autoscaling"
	"k8s.io/client-go/informers/batch"
	"k8s.io/client-go/informers/certificates"
	"k8s.io/client-go/informers/core"
	"k8s.io/client-go/informers/discovery"
	"k8s.io/client-go/informers/internalinterfaces"
	"k8s.io/client-go/informers/networking"
	"k8s.io/client-go/informers/policy"
	"k8s.io/client-go/informers/rbac"
	"k8s.io/client-go/informers/resource"
	"k8s.io/client-go/informers/storage"
	"k8s.io/client-go/informers/storagemigration"
	"k8s.io/client-go/tools/cache"
)

// A gatedFactory returns the informers of a shared factory, but defers their
// events until open is closed. Upstream's constructors register event handlers
// before they set the fields that the handlers read, which is safe only with
// informers that have not started.
type gatedFactory struct {
	informers.SharedInformerFactory

	open <-chan struct{}
}

func (f gatedFactory) InformerFor(example runtime.Object, create internalinterfaces.NewInformerFunc) cache.SharedIndexInformer {
	return gatedInformer{f.SharedInformerFactory.InformerFor(example, create), f.open}
}

// The accessors of the embedded factory would bypass InformerFor above, so each
// group that a controller reads is listed here.

func (f gatedFactory) Admissionregistration() admissionregistration.Interface {
	return admissionregistration.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Autoscaling() autoscaling.Interface {
	return autoscaling.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Certificates() certificates.Interface {
	return certificates.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Discovery() discovery.Interface {
	return discovery.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Networking() networking.Interface {
	return networking.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Resource() resource.Interface {
	return resource.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Storagemigration() storagemigration.Interface {
	return storagemigration.New(f, metav1.NamespaceAll, nil)
}

func (f gatedFactory) Apps() apps.Interface       { return apps.New(f, metav1.NamespaceAll, nil) }
func (f gatedFactory) Batch() batch.Interface     { return batch.New(f, metav1.NamespaceAll, nil) }
func (f gatedFactory) Core() core.Interface       { return core.New(f, metav1.NamespaceAll, nil) }
func (f gatedFactory) Policy() policy.Interface   { return policy.New(f, metav1.NamespaceAll, nil) }
func (f gatedFactory) Rbac() rbac.Interface       { return rbac.New(f, metav1.NamespaceAll, nil) }
func (f gatedFactory) Storage() storage.Interface { return storage.New(f, metav1.NamespaceAll, nil) }

type gatedInformer struct {
	cache.SharedIndexInformer

	open <-chan struct{}
}

func (i gatedInformer) AddEventHandler(h cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return i.AddEventHandlerWithOptions(h, cache.HandlerOptions{})
}

func (i gatedInformer) AddEventHandlerWithResyncPeriod(h cache.ResourceEventHandler, period time.Duration) (cache.ResourceEventHandlerRegistration, error) {
	return i.AddEventHandlerWithOptions(h, cache.HandlerOptions{ResyncPeriod: &period})
}

func (i gatedInformer) AddEventHandlerWithOptions(h cache.ResourceEventHandler, options cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandlerWithOptions(gatedHandler{h, i.open}, options)
}

// A gatedHandler may block: an informer calls each handler from a goroutine of
// its own, with an unbounded buffer.
type gatedHandler struct {
	handler cache.ResourceEventHandler
	open    <-chan struct{}
}

func (h gatedHandler) OnAdd(obj any, initial bool) {
	<-h.open
	h.handler.OnAdd(obj, initial)
}

func (h gatedHandler) OnUpdate(before, after any) {
	<-h.open
	h.handler.OnUpdate(before, after)
}

func (h gatedHandler) OnDelete(obj any) {
	<-h.open
	h.handler.OnDelete(obj)
}
