package binder

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A claimPlan lists the writes that are needed to bind a pod's claims.
type claimPlan struct {
	// prebind contains the chosen volumes, with their claim reference already set.
	prebind []*corev1.PersistentVolume
	// provision contains the claims to annotate with the node, which starts their provisioning.
	provision []*corev1.PersistentVolumeClaim
	// pending is set if a claim is not bound yet.
	pending bool
}

// claimKey returns a key of snapshot.claims.
func claimKey(namespace, name string) string { return namespace + "/" + name }

// planClaims returns why the pod's claims exclude it from the node, and a plan for the claims that wait
// for a consumer. The chosen volumes are reserved in snap, so that the next pod does not get them.
func planClaims(pod *corev1.Pod, snap *snapshot) (reasons unschedulable.Reasons, plan claimPlan) {
	chosen := map[string]*corev1.PersistentVolume{}
	for _, name := range workload.Claims(pod) {
		claim := snap.claims[claimKey(pod.Namespace, name)]
		switch {
		case claim == nil:
			reasons = append(reasons, unschedulable.New(unschedulable.ClaimMissing, name))
		case claim.DeletionTimestamp != nil:
			reasons = append(reasons, unschedulable.New(unschedulable.ClaimDeleting, name))
		case bound(claim):
			reasons = append(reasons, snap.checkBoundClaim(pod, claim)...)
		default:
			plan.pending = true
			reasons = append(reasons, snap.planUnboundClaim(claim, chosen, &plan)...)
		}
	}

	if len(reasons) > 0 {
		return reasons, claimPlan{}
	}
	for i, v := range snap.volumes {
		if c := chosen[v.Name]; c != nil {
			snap.volumes[i] = c
		}
	}
	return nil, plan
}

// bound reports whether the volume controller has finished binding a claim.
func bound(claim *corev1.PersistentVolumeClaim) bool {
	_, done := claim.Annotations[volume.AnnBindCompleted]
	return claim.Spec.VolumeName != "" && done
}

// checkBoundClaim returns why pod cannot use a bound claim on the node.
func (snap *snapshot) checkBoundClaim(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) unschedulable.Reasons {
	i := slices.IndexFunc(snap.volumes, func(v *corev1.PersistentVolume) bool { return v.Name == claim.Spec.VolumeName })
	if i < 0 {
		return unschedulable.Reasons{unschedulable.New(unschedulable.VolumeMissing)}
	}
	var reasons unschedulable.Reasons
	if volume.CheckNodeAffinity(snap.volumes[i], snap.node.Labels) != nil {
		reasons = append(reasons, unschedulable.New(unschedulable.VolumeNode))
	}
	if slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) && snap.usedByOther(pod, claim.Name) {
		reasons = append(reasons, unschedulable.New(unschedulable.ClaimInUse))
	}
	return reasons
}

func (snap *snapshot) usedByOther(pod *corev1.Pod, claim string) bool {
	return slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool {
		return other.UID != pod.UID && other.Namespace == pod.Namespace && slices.Contains(workload.Claims(other), claim)
	})
}

// planUnboundClaim adds to plan a claim whose class waits for the first consumer, or returns why the claim
// gets no volume. The volume controller binds other claims by itself. chosen contains, by name, the
// volumes that were chosen for the pod's claims so far.
func (snap *snapshot) planUnboundClaim(claim *corev1.PersistentVolumeClaim, chosen map[string]*corev1.PersistentVolume, plan *claimPlan) unschedulable.Reasons {
	class := volume.GetPersistentVolumeClaimClass(claim)
	if !snap.waitsForConsumer[class] {
		return unschedulable.Reasons{unschedulable.New(unschedulable.ClaimUnbound)}
	}
	if claim.Spec.VolumeName != "" {
		return nil // the volume controller is binding it
	}

	found, err := volume.FindMatchingVolume(claim, snap.volumes, snap.node, chosen, false, true)
	prebound := found != nil && volume.IsVolumeBoundToClaim(found, claim)
	if !prebound && snap.mustWait != nil {
		if reasons := snap.mustWait(claim); len(reasons) > 0 {
			return reasons
		}
	}

	switch {
	case err != nil:
		return unschedulable.Reasons{unschedulable.New(unschedulable.ClaimWaits, claim.Name, fmt.Errorf("gets no volume: %w", err))}
	case found != nil:
		v, changed, err := volume.GetBindVolumeToClaim(found, claim)
		if err != nil {
			return unschedulable.Reasons{unschedulable.New(unschedulable.ClaimWaits, claim.Name, fmt.Errorf("gets no volume: %w", err))}
		}
		chosen[v.Name] = v
		if changed {
			plan.prebind = append(plan.prebind, v)
		}
	case snap.hasNoProvisioner[class]:
		return unschedulable.Reasons{unschedulable.New(unschedulable.NoVolume)}
	case claim.Annotations[volume.AnnSelectedNode] != snap.node.Name:
		plan.provision = append(plan.provision, claim)
	}
	return nil
}
