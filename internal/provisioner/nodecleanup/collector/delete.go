package collector

import (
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
	// reasonNodeDeleted is upstream's reason for the warning on a claim.
	reasonNodeDeleted = "ReferencedNodeDeleted"
	component         = "local-volume-node-cleanup"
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

// announce emits a warning on a claim that is going to be deleted. The event is created directly,
// because upstream's role lacks the patch permission that a recorder needs.
func (c *Collector) announce(ctx context.Context, o *orphan) {
	if c.cfg.DryRun {
		return
	}
	ref := o.pv.claim
	node := strings.Join(o.pv.hosts, ", ")
	now := metav1.Now()
	log := c.cfg.Log.With("namespace", ref.Namespace, "object", ref.Name, "volume", o.pv.name, "node", node)
	log.Info("the node of a claim is gone", "duration", c.cfg.ClaimDelay)
	_, err := c.cfg.Client.CoreV1().Events(ref.Namespace).Create(ctx, &v1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: recordutil.GenerateEventName(ref.Name, now.UnixNano()), Namespace: ref.Namespace},
		InvolvedObject: v1.ObjectReference{
			APIVersion: "v1",
			Kind:       "PersistentVolumeClaim",
			Namespace:  ref.Namespace,
			Name:       ref.Name,
			UID:        o.pv.claimUID,
		},
		Type:   v1.EventTypeWarning,
		Reason: reasonNodeDeleted,
		Message: fmt.Sprintf("Volume %s is on node %s, which was deleted. This claim will be deleted at %s unless the node returns.",
			o.pv.name, node, o.due.UTC().Format(time.RFC3339)),
		Source:         v1.EventSource{Component: component},
		FirstTimestamp: now,
		LastTimestamp:  now,
		Count:          1,
	}, metav1.CreateOptions{})
	if err != nil {
		log.Warn("cannot create the event for a claim", "err", err)
	}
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
	volumes := c.cfg.Client.CoreV1().PersistentVolumes()
	version := pv.resourceVersion
	if pv.waitsForNode {
		patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"$deleteFromPrimitiveList/finalizers":[%q]}}`,
			version, volume.PVDeletionProtectionFinalizer)
		patched, err := volumes.Patch(ctx, pv.name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
		if err != nil {
			return fmt.Errorf("remove its finalizer: %w", err)
		}
		version = patched.ResourceVersion
	}
	if pv.terminating {
		return nil
	}
	return volumes.Delete(ctx, pv.name, ifUnchanged(pv.uid, version))
}

func ifUnchanged(uid types.UID, resourceVersion string) metav1.DeleteOptions {
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid, ResourceVersion: &resourceVersion}}
}
