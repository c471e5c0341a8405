// Package localpv builds and reads the PersistentVolumes of discovered disks.
// Names, affinity and capacity are exactly those of
// kubernetes-sigs/sig-storage-local-static-provisioner v2.9.0. All functions are pure.
package localpv

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// Annotations of a PV.
const (
	// AnnProvisionedBy names the provisioner. It also prevents the controller manager from failing
	// a released PV because no plugin can delete it.
	AnnProvisionedBy = wellknown.AnnProvisionedBy
	// AnnAlphaAffinity is the node affinity as Kubernetes 1.9 read it.
	AnnAlphaAffinity = "volume.alpha.kubernetes.io/node-affinity"
	// AnnIdentity is the volume's [diskprobe.Identity].
	AnnIdentity = diskprobe.Annotation
	// AnnSkipIdentityCheck, set to "true" by an operator, lets the claim continue on whatever volume
	// is at the PV's path.
	AnnSkipIdentityCheck = localvolume.AnnSkipIdentityCheck
	// AnnLastWipe is the proof of the wipe that preceded this PV, as JSON.
	AnnLastWipe = "holdfast.dev/last-wipe"
	// AnnCondition is the reason of the warning event about the PV's current problem. The status of
	// a PV has no conditions field.
	AnnCondition = wellknown.VolumeCondition
	// AnnLastClaim is the UID of the last claim that the provisioner has seen on the PV.
	AnnLastClaim = localvolume.AnnLastClaim
	// AnnNodeID is the ID of the standalone node that has the volume. A copy of the node has another.
	AnnNodeID = "holdfast.dev/node-id"
)

const provisionerPrefix = wellknown.DiskProvisionerPrefix

// Name returns the name of the PV for an entry of a discovery directory.
func Name(entry, node, class string) string {
	h := fnv.New32a()
	h.Write([]byte(entry + node + class))
	return fmt.Sprintf("local-pv-%x", h.Sum32())
}

// FallbackName returns the name of the PV if another volume already has its [Name]. That name is a
// hash of 32 bits, which collides in a large cluster.
func FallbackName(hostPath, node, class string) string {
	sum := sha256.Sum256([]byte(hostPath + "\x00" + node + "\x00" + class))
	return fmt.Sprintf("local-pv-%x", sum[:10])
}

// ProvisionerName returns the value of [AnnProvisionedBy].
func ProvisionerName(node *v1.Node, nameOnly bool) string {
	if nameOnly {
		return provisionerPrefix + node.Name
	}
	return provisionerPrefix + node.Name + "-" + string(node.UID)
}

// Capacity rounds bytes down to GiB or MiB, if that leaves at least ten of them.
func Capacity(bytes int64) *resource.Quantity {
	for _, unit := range []int64{1 << 30, 1 << 20} {
		if bytes >= 10*unit {
			return resource.NewQuantity(bytes/unit*unit, resource.BinarySI)
		}
	}
	return resource.NewQuantity(bytes, resource.BinarySI)
}

// New returns the PV for entry. s must have a class with the name of sc.
func New(node *v1.Node, s *settings.Settings, sc *storagev1.StorageClass, entry diskprobe.Entry) *v1.PersistentVolume {
	class := s.StorageClassMap[sc.Name]
	affinity := &v1.NodeSelector{NodeSelectorTerms: append([]v1.NodeSelectorTerm{{
		MatchExpressions: []v1.NodeSelectorRequirement{{
			Key:      v1.LabelHostname,
			Operator: v1.NodeSelectorOpIn,
			Values:   []string{node.Labels[v1.LabelHostname]},
		}},
	}}, class.Selector...)}
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name:   Name(entry.Name, node.Name, sc.Name),
			Labels: map[string]string{},
			Annotations: map[string]string{
				AnnProvisionedBy: ProvisionerName(node, s.UseNodeNameOnly),
				AnnIdentity:      entry.Identity.String(),
			},
		},
		Spec: v1.PersistentVolumeSpec{
			Capacity:                      v1.ResourceList{v1.ResourceStorage: *Capacity(entry.Size)},
			PersistentVolumeSource:        v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: filepath.Join(class.HostDir, entry.Name)}},
			AccessModes:                   []v1.PersistentVolumeAccessMode{class.AccessMode},
			PersistentVolumeReclaimPolicy: ptr.Deref(sc.ReclaimPolicy, v1.PersistentVolumeReclaimDelete),
			StorageClassName:              sc.Name,
			MountOptions:                  sc.MountOptions,
			VolumeMode:                    &class.VolumeMode,
			NodeAffinity:                  &v1.VolumeNodeAffinity{Required: affinity},
		},
	}
	for _, key := range s.NodeLabelsForPV {
		if value, ok := node.Labels[key]; ok {
			pv.Labels[key] = value
		}
	}

	maps.Copy(pv.Labels, s.LabelsForPV)
	maps.Copy(pv.Labels, class.LabelsForPV)
	if class.FSType != "" {
		pv.Spec.Local.FSType = &class.FSType
	}
	if s.SetPVOwnerRef {
		pv.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}}
	}
	if s.UseAlphaAPI {
		// The field NodeAffinity remains set as well, because the API rejects a local PV without it.
		text, _ := json.Marshal(v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: affinity}) // only strings: cannot fail
		pv.Annotations[AnnAlphaAffinity] = string(text)
	}
	return pv
}

// LabelChanges returns the labels in which pv differs from its class, and those of nodeLabelsForPV in which it
// differs from node. As in a merge patch, nil stands for a label to remove.
func LabelChanges(pv *v1.PersistentVolume, node *v1.Node, s *settings.Settings) map[string]*string {
	changes := map[string]*string{}
	for _, key := range s.NodeLabelsForPV {
		if _, fixed := s.LabelsForPV[key]; fixed {
			continue
		}
		desired, onNode := node.Labels[key]
		actual, onPV := pv.Labels[key]
		switch {
		case onNode && (!onPV || actual != desired):
			changes[key] = &desired
		case onPV && !onNode:
			changes[key] = nil
		}
	}

	for key, desired := range s.StorageClassMap[pv.Spec.StorageClassName].LabelsForPV {
		delete(changes, key)
		if actual, onPV := pv.Labels[key]; !onPV || actual != desired {
			changes[key] = &desired
		}
	}
	return changes
}

// OnNode reports whether pv is a local volume on node, regardless of its creator.
func OnNode(pv *v1.PersistentVolume, node *v1.Node) bool {
	by := pv.Annotations[AnnProvisionedBy]
	switch {
	case pv.Spec.Local == nil:
		return false
	case by == ProvisionerName(node, false), by == ProvisionerName(node, true):
		return true
	}
	return matchesNode(nodeTerms(pv), node)
}

// nodeTerms returns the terms of the affinity of pv that say which node has its storage.
func nodeTerms(pv *v1.PersistentVolume) []v1.NodeSelectorTerm {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil
	}
	terms := pv.Spec.NodeAffinity.Required.NodeSelectorTerms
	if Discovered(pv) && len(terms) > 1 {
		return terms[:1] // the rest is the class's selector, which is the same on all nodes
	}
	return terms
}

func matchesNode(terms []v1.NodeSelectorTerm, node *v1.Node) bool {
	matches, _ := corev1helpers.MatchNodeSelectorTerms(node, &v1.NodeSelector{NodeSelectorTerms: terms}) // an invalid term matches nothing
	return matches
}

// Elsewhere reports whether pv has an affinity that excludes node, regardless of its creator.
func Elsewhere(pv *v1.PersistentVolume, node *v1.Node) bool {
	terms := nodeTerms(pv)
	return len(terms) > 0 && !matchesNode(terms, node)
}

// AffinityKeys returns the keys of the labels by which pv selects nodes.
func AffinityKeys(pv *v1.PersistentVolume) []string {
	var keys []string
	for _, term := range nodeTerms(pv) {
		for _, requirement := range term.MatchExpressions {
			keys = append(keys, requirement.Key)
		}
	}
	return keys
}

// ForOldHostname reports whether pv was created for a disk of node, and selects a hostname label that
// node no longer has. A user's copy of such a PV for another node does not count. It is recognized by
// its name, which is not the generated one.
func ForOldHostname(pv *v1.PersistentVolume, node *v1.Node) bool {
	if !Owned(pv, node) || !Elsewhere(pv, node) {
		return false
	}
	path := Path(pv)
	class := pv.Spec.StorageClassName
	generated := pv.Name == Name(filepath.Base(path), node.Name, class) || pv.Name == FallbackName(path, node.Name, class)
	return generated && slices.Equal(AffinityKeys(pv), []string{v1.LabelHostname})
}

// Reaches reports whether a pod on node can use pv to access a path of the host: pv is [OnNode], or
// is a hostPath volume that its affinity does not exclude from node.
func Reaches(pv *v1.PersistentVolume, node *v1.Node) bool {
	if pv.Spec.HostPath == nil {
		return OnNode(pv, node)
	}
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return true
	}
	matches, _ := corev1helpers.MatchNodeSelectorTerms(node, pv.Spec.NodeAffinity.Required) // an invalid term matches nothing
	return matches
}

// Discovered reports whether a local volume provisioner created pv for an entry of a discovery directory.
func Discovered(pv *v1.PersistentVolume) bool {
	return pv.Spec.Local != nil && strings.HasPrefix(pv.Annotations[AnnProvisionedBy], provisionerPrefix)
}

// uidSuffix matches what follows the node's name in [ProvisionerName]: "-" and a UID, or nothing.
var uidSuffix = regexp.MustCompile(`^(-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$`)

// Owned reports whether a provisioner created pv for this Node, or for an earlier Node of the same
// name. pv must be [OnNode].
func Owned(pv *v1.PersistentVolume, node *v1.Node) bool {
	rest, ok := strings.CutPrefix(pv.Annotations[AnnProvisionedBy], ProvisionerName(node, true))
	if !ok || pv.Spec.Local == nil {
		return false
	}
	return rest == "-"+string(node.UID) || uidSuffix.MatchString(rest)
}

// Inherited reports whether an [Owned] pv was created for an earlier Node.
func Inherited(pv *v1.PersistentVolume, node *v1.Node) bool {
	by := pv.Annotations[AnnProvisionedBy]
	return by != ProvisionerName(node, false) && by != ProvisionerName(node, true)
}

// HasPath reports whether pv is a local or hostPath volume.
func HasPath(pv *v1.PersistentVolume) bool {
	return pv.Spec.Local != nil || pv.Spec.HostPath != nil
}

// Path returns the host path of a local or hostPath pv, cleaned.
func Path(pv *v1.PersistentVolume) string {
	if pv.Spec.HostPath != nil {
		return filepath.Clean(pv.Spec.HostPath.Path)
	}
	return filepath.Clean(pv.Spec.Local.Path)
}

// Mode returns the volume mode of pv.
func Mode(pv *v1.PersistentVolume) v1.PersistentVolumeMode {
	return ptr.Deref(pv.Spec.VolumeMode, v1.PersistentVolumeFilesystem)
}

// ClaimUID returns the UID of the claim that has or had pv. It is empty if pv is
// free, or only reserved for a claim by name.
func ClaimUID(pv *v1.PersistentVolume) types.UID {
	if pv.Spec.ClaimRef == nil {
		return ""
	}
	return pv.Spec.ClaimRef.UID
}

// ClaimName returns NAMESPACE/NAME of the claim that pv is bound to or reserved for, or "".
func ClaimName(pv *v1.PersistentVolume) string {
	if pv.Spec.ClaimRef == nil {
		return ""
	}
	return pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
}

// ClaimRef returns the reference that binds a PV to claim.
func ClaimRef(claim *v1.PersistentVolumeClaim) *v1.ObjectReference {
	return &v1.ObjectReference{
		APIVersion: "v1",
		Kind:       "PersistentVolumeClaim",
		Namespace:  claim.Namespace,
		Name:       claim.Name,
		UID:        claim.UID,
	}
}

// BoundClaim returns the claim of a bound PV as the object of an event.
func BoundClaim(pv *v1.PersistentVolume) *v1.ObjectReference {
	ref := pv.Spec.ClaimRef
	return &v1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID}
}

// Bound reports whether the volume controller has seen the claim of pv.
func Bound(pv *v1.PersistentVolume) bool {
	return ClaimUID(pv) != "" && pv.Status.Phase == v1.VolumeBound
}

// Released reports whether the volume controller has found the claim of pv to be deleted.
func Released(pv *v1.PersistentVolume) bool {
	return ClaimUID(pv) != "" && (pv.Status.Phase == v1.VolumeReleased || pv.Status.Phase == v1.VolumeFailed)
}

// DataIdentity returns the identity of the volume of pv, if a claim has data there that is not to be destroyed.
func DataIdentity(pv *v1.PersistentVolume) (_ diskprobe.Identity, ok bool) {
	text := pv.Annotations[AnnIdentity]
	if text == "" || pv.Spec.Local == nil || ClaimUID(pv) == "" || Reclaimable(pv) {
		return diskprobe.Identity{}, false
	}
	id, err := diskprobe.ParseIdentity(text)
	return id, err == nil
}

// Unbound reports whether pv is neither bound nor reserved. The phase lags behind
// the spec, so both are consulted.
func Unbound(pv *v1.PersistentVolume) bool {
	return pv.Spec.ClaimRef == nil && pv.Status.Phase != v1.VolumeBound
}

// Reclaimable reports whether pv's claim is deleted and its data is to be destroyed.
func Reclaimable(pv *v1.PersistentVolume) bool {
	return pv.Status.Phase == v1.VolumeReleased && ClaimUID(pv) != "" &&
		pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete
}
