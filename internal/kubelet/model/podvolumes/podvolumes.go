// Package podvolumes models a pod's volumes without touching the disk: their kinds, their paths,
// the API objects they refer to and the files they contain. The volume manager plans with these
// types and the volume plugins act on them.
//
// Everything here is a value or a pure function, and is safe for concurrent use.
package podvolumes

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A Kind is a volume type. Its value is the name of upstream's plugin with "/" escaped as "~", as
// it appears in the pod's directory.
type Kind string

// The supported kinds.
const (
	EmptyDir    Kind = "kubernetes.io~empty-dir"
	HostPath    Kind = "kubernetes.io~host-path"
	ConfigMap   Kind = "kubernetes.io~configmap"
	Secret      Kind = "kubernetes.io~secret"
	Projected   Kind = "kubernetes.io~projected"
	DownwardAPI Kind = "kubernetes.io~downward-api"
	Local       Kind = "kubernetes.io~local-volume" // PersistentVolume only
	NFS         Kind = "kubernetes.io~nfs"          // inline or PersistentVolume
	CSI         Kind = "kubernetes.io~csi"          // inline or PersistentVolume
)

// HasContent reports whether the kubelet writes and updates the files of such a volume. Containers
// mount it read-only.
func (k Kind) HasContent() bool {
	return k == ConfigMap || k == Secret || k == Projected || k == DownwardAPI
}

// UsableOffline reports whether a pod can continue to use such a volume when the API objects that define
// it are unavailable.
func (k Kind) UsableOffline() bool { return k.HasContent() || k == Local || k == NFS || k == CSI }

// RequiresRemount reports whether such a volume is set up repeatedly while the pod runs, because
// its content may change.
func (k Kind) RequiresRemount() bool { return k.HasContent() || k == CSI }

// InMemory reports whether such a volume's content is stored in memory instead of on the disk, because
// the content may be secret. Only ConfigMaps are known not to be secret.
func (k Kind) InMemory() bool { return k.HasContent() && k != ConfigMap }

// An ID identifies a volume within a pod's directory.
type ID struct {
	Kind Kind
	Dir  string // last path element: the volume's name, or its PersistentVolume's
	// Block marks a raw block volume. Its path, under the pod's volumeDevices directory, leads to
	// the device.
	Block bool
}

// A Volume is a resolved pod volume: everything a plugin needs to set it up. A field whose comment
// begins with kinds, such as "EmptyDir:", is set only for those kinds. For the content kinds, see
// [Kind.HasContent].
type Volume struct {
	ID
	Name   string // the volume's name in the pod's spec
	Pod    types.NamespacedName
	PodUID types.UID

	Files  map[string]atomicdir.File // content kinds: by path relative to the volume
	Nested []string                  // content kinds: subdirectories on which the pod mounts other volumes

	Medium     v1.StorageMedium // EmptyDir
	Propagated bool             // EmptyDir: a container mounts it with mount propagation
	PageSize   int64            // EmptyDir: huge page size in bytes; 0 for other media
	SizeLimit  int64            // EmptyDir: bytes; 0 means unlimited
	Mode       *int32           // EmptyDir: permissions of the root directory; nil means 0777
	OwnUsers   bool             // EmptyDir: the pod has its own user namespace (hostUsers: false)

	HostPath     string          // HostPath, Local: the path on the host
	HostPathType v1.HostPathType // HostPath
	HostData     bool            // HostPath: the pod expects data there when it starts
	BySubPath    bool            // HostPath: containers mount only subPaths of it
	MountOptions []string        // Local, NFS and CSI PersistentVolumes
	FSType       string          // Local device: the required filesystem; empty means the existing one, or ext4
	NFSServer    string          // NFS: host name or IP address
	NFSPath      string          // NFS: the exported path
	CSI          *CSIAttributes  // CSI
	FSGroup      *int64          // group that owns the volume; nil leaves it unchanged
	FSPolicy     v1.PodFSGroupChangePolicy
	ReadOnly     bool // applies to every mount of the volume
	// ReadOnlyByPod means that only the pod's own persistentVolumeClaim.readOnly makes the volume
	// read-only: its PersistentVolume would allow the pod to write.
	ReadOnlyByPod bool

	// Claim and PV are set for a volume that comes from a claim. They are shared with the cache and
	// must not be modified.
	Claim *v1.PersistentVolumeClaim
	PV    *v1.PersistentVolume
	// OncePod restricts the volume to one pod at a time (ReadWriteOncePod).
	OncePod bool
	// GrowTo is the size in bytes to which the node must expand the volume, or 0 if no expansion is
	// pending. For a volume that every node must expand, it may be the size that the claim already shows.
	GrowTo int64
	// GrowthOptional means that no resizer waits for the expansion: an administrator has enlarged the
	// PersistentVolume. A failure then does not keep the pod from starting.
	GrowthOptional bool
	// ExtraGroup is a supplemental group that the PersistentVolume gives to the pod's containers, or nil.
	ExtraGroup *int64
	// InUse is the volume's name in the node's status.volumesInUse, which prevents it from being
	// detached. It is empty for volumes that are never attached.
	InUse v1.UniqueVolumeName
}

// ClaimedSize returns the capacity in bytes that the status of the volume's claim shows, or 0.
func (v *Volume) ClaimedSize() int64 {
	if v.Claim == nil {
		return 0
	}
	return v.Claim.Status.Capacity.Storage().Value()
}

// PodReference returns the object of the events about a pod's volumes.
func PodReference(pod types.NamespacedName, uid types.UID) *v1.ObjectReference {
	return &v1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: uid}
}

// KindOf returns the kind of a pod's volume; ok is false if it is unsupported, or if it is a claim,
// whose kind depends on the bound PersistentVolume.
func KindOf(v *v1.Volume) (kind Kind, ok bool) {
	switch {
	case v.EmptyDir != nil:
		return EmptyDir, true
	case v.HostPath != nil:
		return HostPath, true
	case v.NFS != nil:
		return NFS, true
	case v.ConfigMap != nil:
		return ConfigMap, true
	case v.Secret != nil:
		return Secret, true
	case v.Projected != nil:
		return Projected, true
	case v.DownwardAPI != nil:
		return DownwardAPI, true
	case v.CSI != nil:
		return CSI, true
	}
	return "", false
}

// nestedMountpoints returns the subdirectories of a volume on which containers mount other volumes.
// The runtime cannot create them in a read-only volume, so they must exist beforehand.
func nestedMountpoints(pod *v1.Pod, volume string) []string {
	var dirs []string
	for c := range allContainers(pod) {
		for _, own := range c.VolumeMounts {
			if own.Name != volume || own.SubPath != "" || own.SubPathExpr != "" {
				continue
			}
			for _, other := range c.VolumeMounts {
				if dir, ok := fspath.Rel(other.MountPath, own.MountPath); ok && dir != "." {
					dirs = append(dirs, dir)
				}
			}
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// Describe formats a volume name for messages.
func Describe(name string) string { return fmt.Sprintf("volume %q", name) }

// Found is a volume discovered on disk, possibly set up by a previous kubelet.
type Found struct {
	ID
	PodUID   types.UID
	Path     string
	Name     string              // the volume's name in the pod's spec; empty if unknown
	Driver   string              // CSI: the name of the driver; empty if unknown
	Complete bool                // usable as is, even if its API objects are unavailable
	PV       string              // name of the PersistentVolume, if any
	InUse    v1.UniqueVolumeName // see Volume.InUse
	ReadOnly bool                // known only for CSI volumes and local block volumes
}

// A Device is a block volume as passed to containers.
type Device struct {
	Path     string // host path of the device; may be a symlink
	ReadOnly bool
}

// A SubPath requests a path within a volume, for one mount of one container.
type SubPath struct {
	PodUID     types.UID
	Volume     string // name in the pod's spec
	VolumeDir  string // the volume's [ID.Dir]
	VolumePath string // host path of the volume
	Path       string // relative to the volume
	Container  string
	// Index is the position of the mount in the container's volumeMounts.
	Index int
	// ReadOnly is set if the volume is mounted read-only. A missing Path is then created through Source.
	ReadOnly bool
	// Source is the host path of the PersistentVolume, if only the pod's request makes the volume read-only
	// (see [Volume.ReadOnlyByPod]). Otherwise it is empty.
	Source string
	// Content is set if the kubelet writes the volume's content. A missing Path then becomes an empty directory.
	Content bool
}
