package podvolumes

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// CSIPlugin is the name of upstream's volume plugin for CSI.
const CSIPlugin = "kubernetes.io/csi"

// CSIAttributes describes a volume to its CSI driver. It refers to Secrets by name and never contains
// their data.
type CSIAttributes struct {
	Driver    string
	Handle    string // the driver's volume ID; for an inline volume, derived from the pod UID and volume name
	Ephemeral bool   // declared inline in the pod
	FSType    string
	Context   map[string]string // volumeAttributes in the API; never modified
	// AccessModes are those of the PersistentVolume; none for an ephemeral volume.
	AccessModes []v1.PersistentVolumeAccessMode

	StageSecret, PublishSecret, ExpandSecret *v1.SecretReference // optional

	ServiceAccount string // name of the pod's service account
}

// CSIUniqueName returns the name of a CSI volume in Node.status.
func CSIUniqueName(driver, handle string) v1.UniqueVolumeName {
	return v1.UniqueVolumeName(CSIPlugin + "/" + driver + "^" + handle)
}

// AccessMode returns the access mode to request from the driver: as upstream, the
// PersistentVolume's first access mode.
func (a *CSIAttributes) AccessMode() v1.PersistentVolumeAccessMode {
	if len(a.AccessModes) == 0 {
		return v1.ReadWriteOnce
	}
	return a.AccessModes[0]
}

// CSIAttachment returns upstream's name for the VolumeAttachment of a volume to a node.
func CSIAttachment(handle, driver, node string) string {
	return "csi-" + digest(handle, driver, node)
}

// digest hashes the concatenation of parts, as upstream does.
func digest(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "")))
	return hex.EncodeToString(sum[:])
}

// csiInline resolves an inline CSI volume.
func (r resolver) csiInline(out Volume, source *v1.CSIVolumeSource) Volume {
	out.Kind = CSI
	out.CSI = &CSIAttributes{
		Driver: source.Driver, Handle: "csi-" + digest(string(r.pod.UID), r.volume.Name), Ephemeral: true,
		Context: source.VolumeAttributes, ServiceAccount: r.pod.Spec.ServiceAccountName,
	}
	if source.FSType != nil {
		out.CSI.FSType = *source.FSType
	}
	if ref := source.NodePublishSecretRef; ref != nil {
		out.CSI.PublishSecret = &v1.SecretReference{Namespace: r.pod.Namespace, Name: ref.Name}
	}
	out.ReadOnly = source.ReadOnly != nil && *source.ReadOnly
	return out
}

// csiPersistent resolves a CSI PersistentVolume.
func (r resolver) csiPersistent(out Volume, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) Volume {
	source := pv.Spec.CSI
	out.ID = ID{Kind: CSI, Dir: pv.Name, Block: isBlock(pv)}
	if out.Block {
		out.FSGroup = nil // fsGroup does not apply to devices
	}
	out.GrowTo = growTo(claim, pv)
	if !out.ReadOnly {
		out.GrowTo = cmp.Or(out.GrowTo, sharedSize(claim))
	}
	if r.host.Attaches == nil || r.host.Attaches(source.Driver) {
		out.InUse = CSIUniqueName(source.Driver, source.VolumeHandle)
	}
	out.MountOptions = pv.Spec.MountOptions
	out.CSI = &CSIAttributes{
		Driver: source.Driver, Handle: source.VolumeHandle, FSType: source.FSType, Context: source.VolumeAttributes,
		AccessModes: pv.Spec.AccessModes, ServiceAccount: r.pod.Spec.ServiceAccountName,
		StageSecret: source.NodeStageSecretRef, PublishSecret: source.NodePublishSecretRef, ExpandSecret: source.NodeExpandSecretRef,
	}
	return out
}

// nodeExpansionNotRequired is the annotation by which a resizer marks a claim that no node needs to expand.
const nodeExpansionNotRequired = "volume.kubernetes.io/node-expansion-not-required"

// sharedSize returns the size in bytes that a ReadWriteMany volume must have on every node, or 0. The
// first node to expand such a volume updates the claim, so the others find no expansion pending.
func sharedSize(claim *v1.PersistentVolumeClaim) int64 {
	_, exempt := claim.Annotations[nodeExpansionNotRequired]
	if exempt || !slices.Contains(claim.Spec.AccessModes, v1.ReadWriteMany) || claim.Status.AllocatedResourceStatuses[v1.ResourceStorage] != "" {
		return 0
	}
	return claim.Status.Capacity.Storage().Value()
}

// CSIAppliesFSGroup reports whether the kubelet applies the pod's fsGroup to a volume whose driver
// does not do so itself, following upstream's rules. policy comes from the CSIDriver object.
func CSIAppliesFSGroup(policy storagev1.FSGroupPolicy, v *Volume) bool {
	switch {
	case v.FSGroup == nil || v.ReadOnly || policy == storagev1.NoneFSGroupPolicy:
		return false
	case policy == storagev1.FileFSGroupPolicy:
		return true
	case v.CSI.FSType == "":
		return false // an unknown filesystem may be shared
	case v.CSI.Ephemeral:
		return true
	}
	return slices.ContainsFunc(v.CSI.AccessModes, func(mode v1.PersistentVolumeAccessMode) bool {
		return mode == v1.ReadWriteOnce || mode == v1.ReadWriteOncePod
	})
}

// CSIStagingDir returns the name of a volume's staging directory within its driver's directory.
func CSIStagingDir(handle string) string { return digest(handle) }
