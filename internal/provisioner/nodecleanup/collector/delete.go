package collector

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	recordutil "k8s.io/client-go/tools/record/util"
	"k8s.io/component-helpers/storage/volume"
)

const (
	// These are upstream's reasons for the warnings on a claim and on a volume.
	reasonNodeDeleted      = "ReferencedNodeDeleted"
	reasonFinalizerRemoved = "ProvisionerFinalizerRemoved"

	component = "local-volume-node-cleanup"
	// requestTimeout prevents a hung API server from blocking the loop.
	requestTimeout = time.Minute
)

// step executes the action that is due for an orphan, and records the progress in o.
func (c *Collector) step(ctx context.Context, o *orphan) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if o.pv.target == targetVolume {
		err := c.deleteVolume(ctx, o.pv)
		o.done = err == nil
		return err
	}
	if o.pv.target == targetFinalizer {
		err := c.abandonVolume(ctx, o.pv)
		o.done = err == nil
		return err
	}

	ref := o.pv.claim
	claim, err := c.cfg.Client.CoreV1().PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	switch {
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("get claim %s/%s: %w", ref.Namespace, ref.Name, err)
	case err == nil && claim.UID == o.pv.claimUID && claim.Spec.VolumeName == "":
		return fmt.Errorf("claim %s/%s is still being bound to volume %s", ref.Namespace, ref.Name, o.pv.name)
	case err != nil, claim.UID != o.pv.claimUID, claim.Spec.VolumeName != o.pv.name, claim.DeletionTimestamp != nil:
		// The claim is gone or terminating, or the name belongs to a claim of another volume.
		o.done = true
		return nil
	}

	if !o.warned {
		c.announce(ctx, o)
		o.warned = true
	}
	if time.Now().Before(o.due) {
		return nil
	}
	err = c.deleteClaim(ctx, claim)
	o.done = err == nil
	return err
}

// announce emits a warning on a claim that is going to be deleted.
func (c *Collector) announce(ctx context.Context, o *orphan) {
	if c.cfg.DryRun {
		return
	}
	ref := o.pv.claim
	node := strings.Join(o.pv.hosts, ", ")
	log := c.cfg.Log.With("namespace", ref.Namespace, "object", ref.Name, "volume", o.pv.name, "node", node)
	log.Info("the node of a claim is gone", "duration", c.cfg.ClaimDelay)
	claim := v1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: ref.Namespace, Name: ref.Name, UID: o.pv.claimUID}
	message := fmt.Sprintf("Volume %s is on node %s, which was deleted. This claim will be deleted at %s unless the node returns.",
		o.pv.name, node, o.due.UTC().Format(time.RFC3339))
	if err := c.emitWarning(ctx, claim, reasonNodeDeleted, message); err != nil {
		log.Warn("cannot create the event for a claim", "err", err)
	}
}

// emitWarning creates an event directly, because upstream's role lacks the patch permission that a recorder needs.
func (c *Collector) emitWarning(ctx context.Context, object v1.ObjectReference, reason, message string) error {
	now := metav1.Now()
	namespace := cmp.Or(object.Namespace, metav1.NamespaceDefault)
	_, err := c.cfg.Client.CoreV1().Events(namespace).Create(ctx, &v1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: recordutil.GenerateEventName(object.Name, now.UnixNano()), Namespace: namespace},
		InvolvedObject: object,
		Type:           v1.EventTypeWarning,
		Reason:         reason,
		Message:        message,
		Source:         v1.EventSource{Component: component},
		FirstTimestamp: now,
		LastTimestamp:  now,
		Count:          1,
	}, metav1.CreateOptions{})
	return err
}

func (c *Collector) deleteClaim(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	log := c.cfg.Log.With("namespace", claim.Namespace, "object", claim.Name, "volume", claim.Spec.VolumeName)
	if c.cfg.DryRun {
		log.Info("dry run: would delete claim")
		return nil
	}
	err := c.cfg.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(ctx, claim.Name, ifUnchanged(claim.UID, claim.ResourceVersion))
	switch {
	case err == nil:
		c.metrics.claimsDeleted.Inc()
		log.Info("deleted claim")
	case !apierrors.IsNotFound(err):
		c.metrics.claimsFailed.Inc()
		return fmt.Errorf("delete claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	return nil
}

func (c *Collector) deleteVolume(ctx context.Context, pv *localVolume) error {
	phase := string(pv.phase)
	log := c.cfg.Log.With("volume", pv.name, "state", phase, "node", strings.Join(pv.hosts, ", "))
	if c.cfg.DryRun {
		log.Info("dry run: would delete volume")
		return nil
	}
	err := c.finalizeAndDelete(ctx, pv)
	switch {
	case err == nil:
		c.metrics.volumesDeleted.WithLabelValues(phase).Inc()
		log.Info("deleted volume")
	case !apierrors.IsNotFound(err):
		c.metrics.volumesFailed.WithLabelValues(phase).Inc()
		return fmt.Errorf("delete volume %s: %w", pv.name, err)
	}
	return nil
}

// finalizeAndDelete deletes a volume. It first removes the finalizer of the node's provisioner,
// which is gone along with its node and would block the deletion forever.
func (c *Collector) finalizeAndDelete(ctx context.Context, pv *localVolume) error {
	version := pv.resourceVersion
	if pv.waitsForNode {
		patched, err := c.removeFinalizer(ctx, pv)
		if err != nil {
			return fmt.Errorf("remove its finalizer: %w", err)
		}
		version = patched.ResourceVersion
	}
	if pv.terminating {
		return nil
	}
	return c.cfg.Client.CoreV1().PersistentVolumes().Delete(ctx, pv.name, ifUnchanged(pv.uid, version))
}

// abandonVolume completes the deletion of a CSI volume without its driver.
func (c *Collector) abandonVolume(ctx context.Context, pv *localVolume) error {
	node := strings.Join(pv.hosts, ", ")
	log := c.cfg.Log.With("volume", pv.name, "node", node)
	if c.cfg.DryRun {
		log.Info("dry run: would remove the finalizer of a volume")
		return nil
	}
	_, err := c.removeFinalizer(ctx, pv)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		c.metrics.finalizersFailed.Inc()
		return fmt.Errorf("remove the finalizer of volume %s: %w", pv.name, err)
	}

	c.metrics.finalizersRemoved.Inc()
	log.Info("removed the finalizer of a volume")
	object := v1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolume", Name: pv.name, UID: pv.uid}
	message := fmt.Sprintf("Node %s was deleted, so this volume no longer waits for its CSI driver, which has not deleted its storage.", node)
	if err := c.emitWarning(ctx, object, reasonFinalizerRemoved, message); err != nil {
		log.Warn("cannot create the event for a volume", "err", err)
	}
	return nil
}

// removeFinalizer removes the provisioner's finalizer, unless the volume has changed.
func (c *Collector) removeFinalizer(ctx context.Context, pv *localVolume) (*v1.PersistentVolume, error) {
	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"$deleteFromPrimitiveList/finalizers":[%q]}}`,
		pv.resourceVersion, volume.PVDeletionProtectionFinalizer)
	return c.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
}

func ifUnchanged(uid types.UID, resourceVersion string) metav1.DeleteOptions {
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid, ResourceVersion: &resourceVersion}}
}
