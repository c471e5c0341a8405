package ondemand

import (
	"crypto/sha256"
	"encoding/hex"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/informer"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// nodeLabel marks the objects that a node created, so that it can watch only those. Its value is a
// digest, because a node name may be too long for a label.
const nodeLabel = "holdfast.dev/directory-node"

func digest(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:16])
}

func (p *Provisioner) selector() string { return nodeLabel + "=" + digest(p.cfg.NodeName) }

// createInformers creates the informers, which trigger a sync for changes that concern this node.
func (p *Provisioner) createInformers() error {
	trigger := cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { p.changed.Notify() },
		UpdateFunc: func(_, _ any) { p.changed.Notify() },
		DeleteFunc: func(any) { p.changed.Notify() },
	}
	client := p.cfg.Client
	p.pvs = informer.New(client, client.CoreV1().PersistentVolumes(), &corev1.PersistentVolume{}, informer.Options{LabelSelector: p.selector()})
	p.claims = informer.New(client, client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll), &corev1.PersistentVolumeClaim{}, informer.Options{})
	if err := p.claims.SetTransform(p.trim); err != nil {
		return err
	}

	if _, err := p.pvs.AddEventHandler(trigger); err != nil {
		return err
	}
	isUntrimmed := func(obj any) bool {
		_, trimmed := obj.(*metav1.ObjectMeta)
		return !trimmed
	}
	if _, err := p.claims.AddEventHandler(cache.FilteringResourceEventHandler{Handler: trigger, FilterFunc: isUntrimmed}); err != nil {
		return err
	}
	if !p.cfg.SingleNode {
		return nil
	}

	p.storageClasses = informer.New(client, client.StorageV1().StorageClasses(), &storagev1.StorageClass{}, informer.Options{})
	_, err := p.storageClasses.AddEventHandler(trigger)
	return err
}

// trim reduces a claim that does not concern this node to its name. The API server cannot select
// claims by node.
func (p *Provisioner) trim(obj any) (any, error) {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok || p.concerns(claim) {
		return obj, nil
	}
	if p.cfg.SingleNode && needsVolume(claim) {
		return obj, nil // explainUnserved needs the claim's class.
	}
	return &metav1.ObjectMeta{Namespace: claim.Namespace, Name: claim.Name, ResourceVersion: claim.ResourceVersion}, nil
}

// concerns reports whether this node may have to provision or expand the volume of a claim. A claim
// that needs expansion or recovers data may have been bound manually to one of this node's volumes.
func (p *Provisioner) concerns(claim *corev1.PersistentVolumeClaim) bool {
	boundForRecovery := metav1.HasAnnotation(claim.ObjectMeta, lifecycle.AnnRecover) && !needsVolume(claim)
	return p.selected(claim) || needsExpansion(claim) || boundForRecovery
}

// needsVolume reports whether a claim still needs a volume.
func needsVolume(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil
}

// selected reports whether the volume controller and the scheduler have assigned the claim to this
// provisioner.
func (p *Provisioner) selected(claim *corev1.PersistentVolumeClaim) bool {
	forThisNode := p.cfg.SingleNode || claim.Annotations[helpers.AnnSelectedNode] == p.cfg.NodeName
	return forThisNode && claim.Annotations[helpers.AnnStorageProvisioner] == dirpool.Provisioner
}

// objects returns this node's objects from the informers. Callers must not modify them.
func (p *Provisioner) objects() (pvs []*corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) {
	for _, obj := range p.pvs.GetStore().List() {
		if pv, ok := obj.(*corev1.PersistentVolume); ok && pv.Spec.Local != nil {
			pvs = append(pvs, pv)
		}
	}
	for _, obj := range p.claims.GetStore().List() {
		if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok && p.concerns(claim) {
			claims = append(claims, claim)
		}
	}
	return pvs, claims
}
