package kubelet

import (
	"context"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/stats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Stats returns a current collection of stats, or nil before the first. It must not be modified.
func (k *Kubelet) Stats(ctx context.Context) *stats.Collection { return k.analyzer.stats.Latest(ctx) }

// provisionedSize returns the size of the local volume that was provisioned for a claim, or 0. The
// size of a volume that an administrator wrote is often a guess, and does not count.
func (g *objectGroup) provisionedSize(namespace, name string) int64 {
	claim, _ := g.store.Cached(podvolumes.Ref{Kind: podvolumes.RefClaim, Namespace: namespace, Name: name}).(*v1.PersistentVolumeClaim)
	if claim == nil {
		return 0
	}
	pv, _ := g.store.Cached(podvolumes.Ref{Kind: podvolumes.RefPersistentVolume, Name: claim.Spec.VolumeName}).(*v1.PersistentVolume)
	if pv == nil {
		return 0
	}
	isLocal := pv.Spec.Local != nil || pv.Spec.HostPath != nil
	if !isLocal || pv.Annotations[wellknown.AnnProvisionedBy] == "" {
		return 0
	}
	return pv.Spec.Capacity.Storage().Value()
}
