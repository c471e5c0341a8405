package podvolumes

import (
	"path/filepath"
	"strconv"

	"k8s.io/apimachinery/pkg/types"
)

// A Layout is the kubelet's root directory; its methods return the paths of volumes below it. The
// paths match the upstream kubelet's, so that a node can switch between the two.
type Layout string

// Pods returns the parent of all pod directories.
func (l Layout) Pods() string { return filepath.Join(string(l), "pods") }

// Pod returns a pod's directory.
func (l Layout) Pod(uid types.UID) string { return filepath.Join(l.Pods(), string(uid)) }

// Volumes returns the directory of a pod's filesystem volumes, with one subdirectory per kind.
func (l Layout) Volumes(uid types.UID) string { return filepath.Join(l.Pod(uid), "volumes") }

// VolumeDevices is like Volumes, for block volumes.
func (l Layout) VolumeDevices(uid types.UID) string {
	return filepath.Join(l.Pod(uid), "volumeDevices")
}

// Volume returns a volume's directory or, for a block volume, the link to its device.
func (l Layout) Volume(uid types.UID, id ID) string {
	if id.Block {
		return filepath.Join(l.VolumeDevices(uid), string(id.Kind), id.Dir)
	}
	return filepath.Join(l.Volumes(uid), string(id.Kind), id.Dir)
}

// Ready returns the path of the marker file that records that a volume has been set up. From then
// on, an emptyDir's content and permissions belong to the pod. The marker of a local
// PersistentVolume contains the volume's name in the pod and, for a block volume, whether it is
// read-only.
func (l Layout) Ready(uid types.UID, id ID) string {
	return filepath.Join(l.Pod(uid), "plugins", string(id.Kind), id.Dir, "ready")
}

// WrapperReady returns the ready marker that the upstream kubelet expects of a ConfigMap, Secret, projected or
// downward API volume. Holdfast does not read it.
func (l Layout) WrapperReady(uid types.UID, id ID) string {
	return l.Ready(uid, ID{Kind: EmptyDir, Dir: "wrapped_" + id.Dir})
}

// Disk returns the global mount point, shared by all pods, of a device-backed local
// PersistentVolume.
func (l Layout) Disk(pv string) string {
	return filepath.Join(string(l), "plugins/kubernetes.io/local-volume/mounts", pv)
}

// DeviceMap returns the directory in which the upstream kubelet creates a file for each pod that
// uses a block volume.
func (l Layout) DeviceMap(id ID) string {
	if id.Kind == CSI {
		return filepath.Join(string(l), "plugins", CSIPlugin, "volumeDevices", id.Dir, "dev")
	}
	return filepath.Join(string(l), "plugins", string(id.Kind), "volumeDevices", id.Dir)
}

// SubPaths returns the directory of a pod's subPath bind mounts.
func (l Layout) SubPaths(uid types.UID) string { return filepath.Join(l.Pod(uid), "volume-subpaths") }

// SubPath returns the target of a subPath's bind mount. For a claim the path has the name of the PersistentVolume,
// because the upstream kubelet unmounts no other. Holdfast 0.9.0 and older used the name in the pod's spec.
func (l Layout) SubPath(s SubPath) string {
	return filepath.Join(l.SubPaths(s.PodUID), s.VolumeDir, s.Container, strconv.Itoa(s.Index))
}
