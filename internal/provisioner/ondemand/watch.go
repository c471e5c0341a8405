package ondemand

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// nodeLabel is on the objects that a node made, so that the API server sends it no
// others. Its value is a digest, since the name of a node may be too long for a label.
const nodeLabel = "holdfast.dev/directory-node"

func digest(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:16])
}

func (p *Provisioner) selector() string { return nodeLabel + "=" + digest(p.cfg.NodeName) }

// makeInformers makes the informers and has them ring for what concerns this node.
func (p *Provisioner) makeInformers() error {
	ring := cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { p.changed.Notify() },
		UpdateFunc: func(_, _ any) { p.changed.Notify() },
		DeleteFunc: func(any) { p.changed.Notify() },
	}
	p.pvs = coreinformers.NewFilteredPersistentVolumeInformer(p.cfg.Client, 0, nil, func(o *metav1.ListOptions) { o.LabelSelector = p.selector() })
	p.claims = coreinformers.NewPersistentVolumeClaimInformer(p.cfg.Client, metav1.NamespaceAll, 0, nil)
	_, errPVs := p.pvs.AddEventHandler(ring)
	_, errClaims := p.claims.AddEventHandler(cache.FilteringResourceEventHandler{Handler: ring, FilterFunc: func(obj any) bool {
		_, foreign := obj.(*metav1.ObjectMeta)
		return !foreign
	}})
	return errors.Join(errPVs, errClaims, p.claims.SetTransform(p.trim))
}

// trim keeps no more than the name of a claim that does not concern this node. The API
// server cannot select claims by node.
func (p *Provisioner) trim(obj any) (any, error) {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	// One that wants more may have been bound to a volume of ours by hand.
	if !ok || p.selected(claim) || wantsMore(claim) {
		return obj, nil
	}
	return &metav1.ObjectMeta{Namespace: claim.Namespace, Name: claim.Name, ResourceVersion: claim.ResourceVersion}, nil
}

// selected reports whether the volume controller and the scheduler have asked this node
// for the claim's volume.
func (p *Provisioner) selected(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Annotations[helpers.AnnStorageProvisioner] == dirpool.Provisioner &&
		(p.cfg.SingleNode || claim.Annotations[helpers.AnnSelectedNode] == p.cfg.NodeName)
}

// objects returns what the informers have of this node's. It must not be changed.
func (p *Provisioner) objects() (pvs []*corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) {
	for _, obj := range p.pvs.GetStore().List() {
		if pv, ok := obj.(*corev1.PersistentVolume); ok && pv.Spec.Local != nil {
			pvs = append(pvs, pv)
		}
	}
	for _, obj := range p.claims.GetStore().List() {
		if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok {
			claims = append(claims, claim)
		}
	}
	return pvs, claims
}
