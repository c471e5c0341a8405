package clusterexport

import (
	"fmt"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A Volume is an exported PersistentVolume.
type Volume struct {
	Name string `json:"name"`
	// Claim is NAMESPACE/NAME of the claim that binds to it in the cluster, if one does.
	Claim string `json:"claim,omitempty"`
	// Path is empty unless the data is on the host.
	Path string `json:"path,omitempty"`
}

// claimOf returns the claim that is bound to a PersistentVolume, or nil.
func (p *planner) claimOf(pv *object) *object {
	return p.byUID[types.UID(field(pv, "spec", "claimRef", "uid"))]
}

// omitsVolume is [planner.omits] for a PersistentVolume.
func (p *planner) omitsVolume(pv *object) (bool, topic) {
	claim := p.claimOf(pv)
	wasBound := field(pv, "spec", "claimRef", "uid") != ""
	retained := field(pv, "spec", "persistentVolumeReclaimPolicy") == string(corev1.PersistentVolumeReclaimRetain)
	isDisk := strings.HasPrefix(pv.GetAnnotations()[localpv.AnnProvisionedBy], wellknown.DiskProvisionerPrefix)
	switch {
	case pv.GetAnnotations()[wellknown.VolumeCondition] == wellknown.VolumeStale:
		return true, topicStaleVolume
	case claim != nil:
		return p.isGenerated(claim) && !retained, topic{} // An ephemeral volume is omitted along with its claim.
	case wasBound:
		return !retained, topic{} // The claim is gone, so the volume is being erased unless it is retained.
	case isDisk && !has(pv, "spec", "claimRef"):
		return true, topicFreeDisk
	default:
		return false, topic{}
	}
}

// convertVolume changes a volume so that nothing in the cluster erases it, and no other claim gets it.
func (p *planner) convertVolume(original *object, pv *corev1.PersistentVolume) {
	v := Volume{Name: pv.Name}
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	if ref := pv.Spec.ClaimRef; ref != nil {
		ref.ResourceVersion = ""
		claim := p.claimOf(original)
		isClaimExported := claim != nil && p.exports(claim)
		if ref.UID == "" || isClaimExported {
			v.Claim = localpv.ClaimName(pv)
			ref.UID = ""
		} else {
			// The reference retains the UID of a claim that the cluster lacks, so the volume is Released there.
			p.note(topicReleasedVolume, original, "was "+localpv.ClaimName(pv))
		}
	}
	if pv.Spec.NodeAffinity != nil {
		p.renameInSelector(pv.Spec.NodeAffinity.Required)
	}

	switch {
	case pv.Spec.Local != nil, pv.Spec.HostPath != nil:
		v.Path = localpv.Path(pv)
		p.pinned = true
		delete(pv.Annotations, localpv.AnnProvisionedBy) // a provisioner ignores what it did not create
		// On another node a pod would get whatever is at the path, or an empty directory.
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{p.NodeName}}},
		}}}}
	case pv.Spec.CSI != nil:
		p.note(topicCSIVolume, original, pv.Spec.CSI.Driver)
	}
	if p.source.ImageFiles.Has(pv.Name) {
		dir := fstabField(filepath.Dir(v.Path))
		p.note(topicImageFile, original, fmt.Sprintf("%s/disk.img %s/fs ext4 loop,nofail 0 0", dir, dir))
	}
	p.Volumes = append(p.Volumes, v)
}

// fstabField escapes a path as /etc/fstab and /proc/self/mounts do.
func fstabField(path string) string {
	return strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(path)
}

func (p *planner) exports(obj *object) bool {
	omit, _ := p.omits(obj)
	return !omit
}

// convertClaim retains the name of a claim's volume even if the volume is not exported. The claim then
// waits, rather than getting an empty volume.
func (p *planner) convertClaim(original *object, claim *corev1.PersistentVolumeClaim) {
	if claim.Spec.VolumeName == "" {
		p.note(topicUnboundClaim, original, "")
		return
	}
	if pv := p.find(kindVolume, "", claim.Spec.VolumeName); pv == nil || !p.exports(pv) {
		p.note(topicLostClaim, original, "")
	}
	if claim.Spec.StorageClassName == nil { // Without a class name, the claim would get the cluster's default class.
		claim.Spec.StorageClassName = new("")
	}
}
