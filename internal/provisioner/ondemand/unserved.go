package ondemand

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// localPathProvisioner is the provisioner of k3s and kind, whose StorageClass is often copied along
// with an application.
const localPathProvisioner = "rancher.io/local-path"

// explainUnserved returns an entry for each claim that waits for another cluster's StorageClass,
// and emits an event unless the previous sync has reported the same error. It adds the errors to
// reported.
//
// It applies only to a single node. In a cluster every node would emit the same event, and another
// provisioner may serve the class.
func (p *Provisioner) explainUnserved(reported map[string]string) (entries []lifecycle.Status) {
	if !p.cfg.SingleNode {
		return nil
	}
	for _, obj := range p.claims.GetStore().List() {
		claim, ok := obj.(*corev1.PersistentVolumeClaim)
		if !ok || !needsVolume(claim) || p.selected(claim) {
			continue
		}
		class := helpers.GetPersistentVolumeClaimClass(claim)
		err := p.checkServed(class)
		if err == nil {
			continue
		}
		v := &volume{name: volumeName(claim), claim: claim}
		reported[v.name] = err.Error()
		if reported[v.name] != p.reported[v.name] {
			p.reportFailure(provision, v, err)
		}
		entries = append(entries, v.status(provision, err, p.tenancy))
	}
	slices.SortFunc(entries, func(a, b lifecycle.Status) int { return cmp.Compare(a.Claim, b.Claim) })
	return entries
}

// checkServed returns an error with the remedy if nothing provisions for a StorageClass.
func (p *Provisioner) checkServed(name string) error {
	obj, exists, err := p.storageClasses.GetStore().GetByKey(name)
	switch {
	case err != nil || name == "": // a claim without a class waits for a PersistentVolume without one
		return err
	case !exists:
		return fmt.Errorf("StorageClass %q does not exist: %s, or delete the claim and create it without storageClassName", name, aliasRemedy(name))
	case obj.(*storagev1.StorageClass).Provisioner == localPathProvisioner:
		return fmt.Errorf("StorageClass %q names the provisioner %s, which is not part of Holdfast: delete the StorageClass and %s", name, localPathProvisioner, aliasRemedy(name))
	default:
		return nil
	}
}

func aliasRemedy(class string) shellword.Remedy {
	return shellword.Remedyf("add %q to disks.directoryClassMap.local-path.aliases in the node's configuration and restart the node", class)
}
