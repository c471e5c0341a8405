// Package claimprotection prevents a deleted PersistentVolumeClaim from disappearing while a pod uses
// it, including a static pod.
//
// Upstream's controller does the work, but it knows only the pods in the API. A static pod is
// there only as its mirror, which anyone can delete and the kubelet then recreates. In between,
// upstream's controller would remove the finalizer and release the volume of a running pod. This
// package intercepts that removal, and has the controller repeat it once the static pod is gone.
//
// A claim without a volume has no data to protect, so this package releases it whatever pods name it. Upstream's
// controller would wait for a pod that has its node already, as a static pod does, while that pod waits for the claim.
package claimprotection

import (
	"context"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/volume/pvcprotection"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// finalizer is the finalizer that upstream's claim protection removes.
const finalizer = "kubernetes.io/pvc-protection"

// recheckInterval is how often a deferred claim is compared with the static pods. A claim is deferred
// while the removal of its finalizer waits for a static pod.
const recheckInterval = 500 * time.Millisecond

// StaticPods returns the static pods of the node. known is false until the kubelet has read its
// sources, and no deleted claim is released until then. It may be called concurrently.
type StaticPods func() (pods []*v1.Pod, known bool)

// A Controller manages the protection finalizer of claims.
type Controller struct {
	upstream   *pvcprotection.Controller
	requeue    cache.ResourceEventHandler // upstream's handler for claims
	client     kubernetes.Interface
	claims     corelisters.PersistentVolumeClaimLister
	staticPods StaticPods
	wake       notify.Signal

	mu       sync.Mutex // guards deferred
	deferred map[types.UID]*v1.PersistentVolumeClaim
}

// New registers the controller's informers in f. staticPods may be nil if there are none.
func New(ctx context.Context, client kubernetes.Interface, f informers.SharedInformerFactory, staticPods StaticPods) (*Controller, error) {
	core := f.Core().V1()
	c := &Controller{
		client: client, claims: core.PersistentVolumeClaims().Lister(), staticPods: staticPods,
		wake: notify.NewSignal(), deferred: map[types.UID]*v1.PersistentVolumeClaim{},
	}
	onChange := func(obj any) {
		if claim, ok := obj.(*v1.PersistentVolumeClaim); ok && isProtectedInVain(claim) {
			c.wake.Notify()
		}
	}
	_, err := core.PersistentVolumeClaims().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    onChange,
		UpdateFunc: func(_, obj any) { onChange(obj) },
	})
	if err != nil {
		return nil, err
	}
	c.upstream, err = pvcprotection.NewPVCProtectionController(
		klog.FromContext(ctx), claimInformer{core.PersistentVolumeClaims(), c}, core.Pods(), clientset{client, c})
	return c, err
}

// Run blocks until ctx is done.
func (c *Controller) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.upstream.Run(ctx, 1) })
	for {
		var recheck <-chan time.Time
		if c.releaseUnbound(ctx)+c.requeueUnused() > 0 {
			recheck = time.After(recheckInterval)
		}
		select {
		case <-c.wake:
		case <-recheck:
		case <-ctx.Done():
			return
		}
	}
}

// isProtectedInVain reports whether the finalizer delays the deletion of a claim that has no volume.
func isProtectedInVain(claim *v1.PersistentVolumeClaim) bool {
	return claim.DeletionTimestamp != nil && claim.Spec.VolumeName == "" && slices.Contains(claim.Finalizers, finalizer)
}

// releaseUnbound removes the finalizer from the deleted claims that have no volume, and reports how many of those
// updates have failed. The resource version makes an update fail if the claim has been bound meanwhile.
func (c *Controller) releaseUnbound(ctx context.Context) (failures int) {
	claims, _ := c.claims.List(labels.Everything()) // a cache has no errors
	for _, claim := range claims {
		if !isProtectedInVain(claim) {
			continue
		}
		claim = claim.DeepCopy()
		claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(name string) bool { return name == finalizer })
		_, err := c.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Update(ctx, claim, metav1.UpdateOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			klog.FromContext(ctx).V(2).Info("cannot release a deleted claim that has no volume", "claim", klog.KObj(claim), "err", err)
			failures++
		}
	}
	return failures
}

// requeueUnused returns the deferred claims that no static pod uses to upstream's controller, and
// reports how many remain.
func (c *Controller) requeueUnused() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	for uid, claim := range c.deferred {
		if !c.inUse(claim) {
			delete(c.deferred, uid)
			c.requeue.OnAdd(claim, false)
		}
	}
	return len(c.deferred)
}

// deferRelease reports whether an update to claim would remove the finalizer while a static pod uses the
// claim. If so, it remembers the claim for requeueUnused.
func (c *Controller) deferRelease(claim *v1.PersistentVolumeClaim) bool {
	if claim.DeletionTimestamp == nil || slices.Contains(claim.Finalizers, finalizer) || !c.inUse(claim) {
		return false
	}
	claim = claim.DeepCopy()
	claim.Finalizers = append(claim.Finalizers, finalizer)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deferred[claim.UID] = claim
	c.wake.Notify()
	return true
}

func (c *Controller) inUse(claim *v1.PersistentVolumeClaim) bool {
	if c.staticPods == nil || claim.Spec.VolumeName == "" {
		return false
	}
	pods, known := c.staticPods()
	if !known {
		return true // any static pod may use the claim
	}

	for _, pod := range pods {
		if pod.Namespace == claim.Namespace && slices.Contains(workload.PersistentClaims(&pod.Spec), claim.Name) {
			return true
		}
	}
	return false
}

// clientset, coreClient and claimClient pass upstream's updates of claims through deferRelease.
type (
	clientset struct {
		kubernetes.Interface
		c *Controller
	}
	coreClient struct {
		typedv1.CoreV1Interface
		c *Controller
	}
	claimClient struct {
		typedv1.PersistentVolumeClaimInterface
		c *Controller
	}
)

func (w clientset) CoreV1() typedv1.CoreV1Interface { return coreClient{w.Interface.CoreV1(), w.c} }

func (w coreClient) PersistentVolumeClaims(namespace string) typedv1.PersistentVolumeClaimInterface {
	return claimClient{w.CoreV1Interface.PersistentVolumeClaims(namespace), w.c}
}

func (w claimClient) Update(ctx context.Context, claim *v1.PersistentVolumeClaim, opts metav1.UpdateOptions) (*v1.PersistentVolumeClaim, error) {
	if w.c.deferRelease(claim) {
		return claim, nil // an error would be retried with a backoff of up to 16 minutes
	}
	return w.PersistentVolumeClaimInterface.Update(ctx, claim, opts)
}

// claimInformer and sharedInformer capture the handler that upstream registers for claims.
type (
	claimInformer struct {
		coreinformers.PersistentVolumeClaimInformer
		c *Controller
	}
	sharedInformer struct {
		cache.SharedIndexInformer
		c *Controller
	}
)

func (w claimInformer) Informer() cache.SharedIndexInformer {
	return sharedInformer{w.PersistentVolumeClaimInformer.Informer(), w.c}
}

func (w sharedInformer) AddEventHandlerWithOptions(h cache.ResourceEventHandler, opts cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	w.c.requeue = h
	return w.SharedIndexInformer.AddEventHandlerWithOptions(h, opts)
}
