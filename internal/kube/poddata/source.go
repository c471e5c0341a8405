package poddata

import (
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
)

// A source is where a volume has its files.
type source struct {
	volume   *corev1.Volume
	readOnly bool
	// top is the volume's top directory, or "" if it does not outlive the pod.
	top Location
}

func sourceOf(namespace string, v *corev1.Volume) *source {
	s := &source{volume: v}
	switch {
	case v.PersistentVolumeClaim != nil:
		s.top = Claim(namespace, v.PersistentVolumeClaim.ClaimName)
		s.readOnly = v.PersistentVolumeClaim.ReadOnly
	case v.HostPath != nil:
		s.top = HostPath(v.HostPath.Path)
	case v.NFS != nil:
		s.top = nfsExport(v.NFS)
		s.readOnly = v.NFS.ReadOnly
	case v.CSI != nil: // only its driver knows whether it outlives the pod, as an SMB share does
		words := []string{csiPrefix + v.CSI.Driver}
		for _, key := range slices.Sorted(maps.Keys(v.CSI.VolumeAttributes)) {
			words = append(words, key+"="+v.CSI.VolumeAttributes[key])
		}
		s.top = Location(strings.Join(words, " "))
		s.readOnly = ptr.Deref(v.CSI.ReadOnly, false)
	default:
		s.readOnly = v.EmptyDir == nil && v.Ephemeral == nil
	}
	return s
}

// locate returns the location of a part of the volume, or "" if it is not data.
func (s *source) locate(subPath string) Location {
	if s.top == "" {
		return ""
	}
	top, isHostPath := s.top.HostPath()
	if !isHostPath {
		return s.top.Join(subPath)
	}

	part := corev1.HostPathVolumeSource{Path: path.Join(top, subPath), Type: s.volume.HostPath.Type}
	if !hostvolume.ClassOf(&part).IsData() && ptr.Deref(part.Type, "") != corev1.HostPathBlockDev {
		return ""
	}
	return HostPath(part.Path)
}
