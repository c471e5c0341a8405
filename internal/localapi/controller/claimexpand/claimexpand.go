// Package claimexpand hands the expansion of local volumes to the node. When a claim requests more
// than its capacity, the controller raises the capacity of the PersistentVolume and marks the claim
// as waiting for a filesystem resize.
//
// Upstream's expand controller does this for volumes that are expanded only on the node, but has no
// plugin for local volumes. CSI volumes are left to their resizers, and directory volumes to their
// provisioner. The capacity of a discovered disk is its true size, which only the provisioner raises;
// a claim that requests more gets the condition ControllerResizeError until the disk has grown.
//
// All work is done by the goroutine of Run.
package claimexpand

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

// Config configures a Controller. All fields are required.
type Config struct {
	Client    kubernetes.Interface
	Informers informers.SharedInformerFactory // started by the caller after New
	Log       *slog.Logger                    // receives expansions (info) and failures (warn)
}

// A Controller hands expansions to the node.
type Controller struct {
	client    kubernetes.Interface
	log       *slog.Logger
	claims    corelisters.PersistentVolumeClaimLister
	volumes   corelisters.PersistentVolumeLister
	informers []cache.SharedIndexInformer
}

// New returns a Controller and registers its informers.
func New(cfg Config) *Controller {
	core := cfg.Informers.Core().V1()
	c := &Controller{
		client: cfg.Client, log: cfg.Log,
		claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(),
		informers: []cache.SharedIndexInformer{core.PersistentVolumeClaims().Informer(), core.PersistentVolumes().Informer()},
	}
	return c
}

// Run reconciles claims until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	return controller.Loop{Name: "expand claims", Log: c.log, Informers: c.informers, Reconcile: c.reconcile}.Run(ctx)
}

func (c *Controller) reconcile(ctx context.Context) error {
	claims, err := c.claims.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list claims: %w", err)
	}

	var errs []error
	for _, claim := range claims {
		pv, err := c.volumes.Get(claim.Spec.VolumeName)
		if err != nil {
			continue // unbound, or the volume is not cached yet
		}
		size, isDue := expansion(claim, pv)
		switch {
		case !isDue:
			continue
		case discovered(pv) && size.Cmp(*pv.Spec.Capacity.Storage()) > 0:
			err = c.reject(ctx, claim, pv)
		default:
			err = c.expand(ctx, claim, pv, size)
		}
		// A conflict means that the cache is behind; its update triggers a retry.
		if err != nil && !apierrors.IsConflict(err) {
			errs = append(errs, fmt.Errorf("claim %s/%s: %w", claim.Namespace, claim.Name, err))
		}
	}
	return errors.Join(errs...)
}

// expansion returns the requested size of a claim, and whether it must be handed to the node.
func expansion(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) (size resource.Quantity, ok bool) {
	ref := pv.Spec.ClaimRef
	isBound := claim.Status.Phase == corev1.ClaimBound && ref != nil && ref.UID == claim.UID
	if pv.Spec.Local == nil || !isBound {
		return resource.Quantity{}, false
	}
	if pv.Annotations[volume.AnnDynamicallyProvisioned] == wellknown.DirectoryProvisioner {
		return resource.Quantity{}, false // only its provisioner knows the free space
	}

	size = claim.Spec.Resources.Requests[corev1.ResourceStorage]
	if capacity := claim.Status.Capacity[corev1.ResourceStorage]; size.Cmp(capacity) <= 0 {
		return resource.Quantity{}, false
	}

	allocated := claim.Status.AllocatedResources[corev1.ResourceStorage]
	switch claim.Status.AllocatedResourceStatuses[corev1.ResourceStorage] {
	case corev1.PersistentVolumeClaimNodeResizeInProgress:
		return resource.Quantity{}, false // a new size waits for the current resize
	case corev1.PersistentVolumeClaimNodeResizePending, corev1.PersistentVolumeClaimNodeResizeInfeasible:
		return size, allocated.Cmp(size) != 0
	default:
		return size, true
	}
}

// discovered reports whether pv is a whole disk or filesystem of the local volume provisioner.
func discovered(pv *corev1.PersistentVolume) bool {
	return strings.HasPrefix(pv.Annotations[volume.AnnDynamicallyProvisioned], wellknown.DiskProvisionerPrefix)
}

// reject reports on a claim that its disk is too small.
func (c *Controller) reject(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) error {
	condition := corev1.PersistentVolumeClaimCondition{
		Type: corev1.PersistentVolumeClaimControllerResizeError, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
		Message: fmt.Sprintf("the disk at %s has only %s: enlarge it", pv.Spec.Local.Path, pv.Spec.Capacity.Storage()),
	}
	sameType := func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == condition.Type }
	if i := slices.IndexFunc(claim.Status.Conditions, sameType); i >= 0 && claim.Status.Conditions[i].Message == condition.Message {
		return nil
	}
	claim = claim.DeepCopy()
	claim.Status.Conditions = append(slices.DeleteFunc(claim.Status.Conditions, sameType), condition)
	if _, err := c.client.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("report that the disk is too small: %w", err)
	}
	return nil
}

// expand updates the volume and the claim. The node starts when it has seen both updates, in either
// order.
func (c *Controller) expand(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, size resource.Quantity) error {
	if capacity := pv.Spec.Capacity[corev1.ResourceStorage]; capacity.Cmp(size) != 0 && !discovered(pv) {
		patch, err := json.Marshal(map[string]any{
			"metadata": map[string]any{"resourceVersion": pv.ResourceVersion},
			"spec":     map[string]any{"capacity": map[string]any{"storage": size.String()}},
		})
		if err != nil {
			return fmt.Errorf("encode the volume patch: %w", err)
		}
		if _, err := c.client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return fmt.Errorf("set the volume's capacity to %s: %w", size.String(), err)
		}
	}

	after := withResizePending(claim, size, time.Now())
	if _, err := c.client.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, after, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("mark the resize as pending: %w", err)
	}
	c.log.Info("requested volume expansion on the node", "namespace", claim.Namespace, "object", claim.Name, "volume", pv.Name, "bytes", size.Value())
	return nil
}

// withResizePending returns a copy of the claim that is marked as waiting for the node.
func withResizePending(claim *corev1.PersistentVolumeClaim, size resource.Quantity, now time.Time) *corev1.PersistentVolumeClaim {
	out := claim.DeepCopy()
	status := &out.Status
	if status.AllocatedResources == nil {
		status.AllocatedResources = corev1.ResourceList{}
	}
	if status.AllocatedResourceStatuses == nil {
		status.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{}
	}

	status.AllocatedResources[corev1.ResourceStorage] = size
	status.AllocatedResourceStatuses[corev1.ResourceStorage] = corev1.PersistentVolumeClaimNodeResizePending
	status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool {
		switch c.Type {
		case corev1.PersistentVolumeClaimResizing, corev1.PersistentVolumeClaimFileSystemResizePending,
			corev1.PersistentVolumeClaimControllerResizeError, corev1.PersistentVolumeClaimNodeResizeError:
			return true
		default:
			return false
		}
	})
	status.Conditions = append(status.Conditions, corev1.PersistentVolumeClaimCondition{
		Type: corev1.PersistentVolumeClaimFileSystemResizePending, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(now),
		Message: "the node grows the filesystem when a pod uses the volume",
	})
	return out
}
