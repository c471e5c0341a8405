// Package attachdetach attaches CSI volumes to the node whose pods use them, and detaches them when
// they are unused. It creates and deletes VolumeAttachments, on which the driver's own controller
// acts.
//
// It follows upstream's attach/detach controller, which is not used because it imports all of
// upstream's volume plugins, with one difference: it never detaches by force. A volume stays
// attached as long as the node's status reports it in use.
//
// All work is done by the goroutine of Run.
package attachdetach

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

// Config configures a Controller.
type Config struct {
	// Client writes, and confirms the cached state before a detach. Required.
	Client kubernetes.Interface
	// Informers is started by the caller after New. Required.
	Informers informers.SharedInformerFactory
	// Log receives attachments and detachments (info) and failures (warn). Required.
	Log *slog.Logger
}

// A Controller creates and deletes VolumeAttachments.
type Controller struct {
	client kubernetes.Interface
	log    *slog.Logger

	pods        corelisters.PodLister
	nodes       corelisters.NodeLister
	claims      corelisters.PersistentVolumeClaimLister
	volumes     corelisters.PersistentVolumeLister
	drivers     storagelisters.CSIDriverLister
	attachments storagelisters.VolumeAttachmentLister
	informers   []cache.SharedIndexInformer
}

// New returns a Controller and registers its informers.
func New(cfg Config) *Controller {
	core := cfg.Informers.Core().V1()
	storage := cfg.Informers.Storage().V1()
	return &Controller{
		client: cfg.Client, log: cfg.Log,
		pods: core.Pods().Lister(), nodes: core.Nodes().Lister(),
		claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(),
		drivers: storage.CSIDrivers().Lister(), attachments: storage.VolumeAttachments().Lister(),
		informers: []cache.SharedIndexInformer{
			core.Pods().Informer(), core.Nodes().Informer(), core.PersistentVolumeClaims().Informer(),
			core.PersistentVolumes().Informer(), storage.CSIDrivers().Informer(), storage.VolumeAttachments().Informer(),
		},
	}
}

// Run attaches and detaches until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	return controller.Loop{Name: "attach and detach volumes", Log: c.log, Informers: c.informers, Predicate: relevant, Reconcile: c.reconcile}.Run(ctx)
}

// relevant reports whether an update can change the desired attachments.
func relevant(before, after any) bool {
	switch after := after.(type) {
	case *corev1.Pod:
		before := before.(*corev1.Pod)
		return before.Spec.NodeName != after.Spec.NodeName || terminal(before) != terminal(after)
	case *corev1.Node:
		return !equality.Semantic.DeepEqual(before.(*corev1.Node).Status.VolumesInUse, after.Status.VolumesInUse)
	default: // the other objects are few, and rarely updated
		return true
	}
}

// reconcile makes the VolumeAttachments match the volumes that pods use.
func (c *Controller) reconcile(ctx context.Context) error {
	snap, err := c.takeSnapshot()
	if err != nil {
		return err
	}

	attach, detach := decide(snap)
	var errs []error
	for _, a := range attach {
		_, err := c.client.StorageV1().VolumeAttachments().Create(ctx, a, metav1.CreateOptions{})
		switch {
		case err == nil:
			c.log.Info("requested volume attachment", "volume", *a.Spec.Source.PersistentVolumeName, "node", a.Spec.NodeName)
		case !apierrors.IsAlreadyExists(err): // if it exists, the cache is behind
			errs = append(errs, fmt.Errorf("attach %s: %w", *a.Spec.Source.PersistentVolumeName, err))
		}
	}

	for _, a := range detach {
		if err := c.detach(ctx, snap, a); err != nil {
			errs = append(errs, fmt.Errorf("detach %s: %w", *a.Spec.Source.PersistentVolumeName, err))
		}
	}
	return errors.Join(errs...)
}

func (c *Controller) takeSnapshot() (snapshot, error) {
	everything := labels.Everything()
	pods, err := c.pods.List(everything)
	if err != nil {
		return snapshot{}, err
	}

	nodes, err := c.nodes.List(everything)
	if err != nil {
		return snapshot{}, err
	}

	claims, err := c.claims.List(everything)
	if err != nil {
		return snapshot{}, err
	}

	volumes, err := c.volumes.List(everything)
	if err != nil {
		return snapshot{}, err
	}

	drivers, err := c.drivers.List(everything)
	if err != nil {
		return snapshot{}, err
	}

	attachments, err := c.attachments.List(everything)
	if err != nil {
		return snapshot{}, err
	}
	return newSnapshot(pods, nodes, claims, volumes, drivers, attachments), nil
}

// detach deletes an attachment if a live read confirms that the volume is unused.
func (c *Controller) detach(ctx context.Context, snap snapshot, a *storagev1.VolumeAttachment) error {
	node, err := c.client.CoreV1().Nodes().Get(ctx, a.Spec.NodeName, metav1.GetOptions{})
	if err != nil {
		return err
	}

	pods, err := c.client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", a.Spec.NodeName).String()})
	if err != nil {
		return err
	}

	// Decide again, with the live pods and node, and for this attachment only. snap is a copy.
	snap.pods = nil
	snap.nodes = map[string]*corev1.Node{node.Name: node}
	for i := range pods.Items {
		snap.pods = append(snap.pods, &pods.Items[i])
	}

	snap.attachments = map[string]*storagev1.VolumeAttachment{a.Name: a}
	if _, confirmed := decide(snap); len(confirmed) == 0 {
		return nil
	}

	uid := a.UID
	err = c.client.StorageV1().VolumeAttachments().Delete(ctx, a.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err == nil {
		c.log.Info("requested volume detachment", "volume", *a.Spec.Source.PersistentVolumeName, "node", a.Spec.NodeName)
	}
	return err
}
