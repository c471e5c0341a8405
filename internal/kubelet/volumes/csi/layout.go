package csi

import (
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// recordName is upstream's name for the file that identifies a volume's driver and handle.
const recordName = "vol_data.json"

// layout computes the upstream kubelet's paths for CSI volumes. A filesystem volume is published in
// its pod's directory, with one record per pod. A block volume is published in the plugins
// directory, with one record for all pods, and each pod has a symlink to its target.
type layout struct{ podvolumes.Layout }

// target returns the path at which a driver publishes a volume for a pod. The driver creates it.
func (l layout) target(uid types.UID, id podvolumes.ID) string {
	if id.Block {
		return filepath.Join(l.devices(), "publish", id.Dir, string(uid))
	}
	return filepath.Join(l.Volume(uid, id), "mount")
}

// containerSource returns the host path that is passed to containers.
func (l layout) containerSource(uid types.UID, id podvolumes.ID) string {
	if id.Block {
		return l.Volume(uid, id)
	}
	return l.target(uid, id)
}

// owner is the inverse of containerSource.
func (l layout) owner(path string) (uid types.UID, id podvolumes.ID, ok bool) {
	below, ok := fspath.Rel(path, l.Pods())
	parts := strings.Split(below, "/")
	if !ok || len(parts) < 4 || parts[2] != string(podvolumes.CSI) {
		return "", podvolumes.ID{}, false
	}
	uid = types.UID(parts[0])
	id = podvolumes.ID{Kind: podvolumes.CSI, Dir: parts[3], Block: parts[1] == "volumeDevices"}
	return uid, id, l.containerSource(uid, id) == path
}

// record returns the directory that contains the record of a pod's volume.
func (l layout) record(uid types.UID, id podvolumes.ID) string {
	if id.Block {
		return filepath.Join(l.devices(), id.Dir, "data")
	}
	return l.Volume(uid, id)
}

func (l layout) devices() string { return filepath.Join(l.plugin(), "volumeDevices") }

func (l layout) plugin() string {
	return filepath.Join(string(l.Layout), "plugins", podvolumes.CSIPlugin)
}

// staging returns the path at which a driver stages a volume for all pods.
func (l layout) staging(v volume, id podvolumes.ID) string {
	if id.Block {
		return filepath.Join(l.devices(), "staging", id.Dir)
	}
	return filepath.Join(l.plugin(), v.driver, podvolumes.CSIStagingDir(v.handle), "globalmount")
}
