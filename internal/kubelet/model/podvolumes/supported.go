package podvolumes

import (
	"fmt"
	"reflect"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// Supported returns an error that names the unsupported field if the volume cannot be mounted. It
// accepts every claim; SupportedPV checks the PersistentVolume once that is known.
func Supported(v *v1.Volume) error {
	switch {
	case v.EmptyDir != nil:
		return supportedEmptyDir(v.EmptyDir)
	case v.PersistentVolumeClaim != nil, v.Ephemeral != nil, ByRuntime(v):
		return nil
	}
	if _, ok := KindOf(v); ok {
		return nil
	}
	return fmt.Errorf("%s: this version cannot mount such volumes", sourceField(v))
}

func supportedEmptyDir(source *v1.EmptyDirVolumeSource) error {
	switch {
	case source.Medium == v1.StorageMediumDefault || source.Medium == v1.StorageMediumMemory:
		return nil
	case IsHugePages(source.Medium):
		if _, err := mediumPageSize(source.Medium); err != nil {
			return fmt.Errorf("emptyDir.medium: %w", err)
		}
		return nil
	}
	return fmt.Errorf("emptyDir.medium: this version cannot mount medium %q, only \"\", %q, %q and %q with a page size", source.Medium,
		v1.StorageMediumMemory, v1.StorageMediumHugePages, v1.StorageMediumHugePagesPrefix)
}

// SupportedPV returns an error if a PersistentVolume cannot be mounted.
func SupportedPV(pv *v1.PersistentVolume) error {
	if isBlock(pv) && pv.Spec.Local == nil && pv.Spec.CSI == nil {
		return fmt.Errorf("PersistentVolume %s: spec.volumeMode: this version supports mode %s only for local and csi volumes", pv.Name, *pv.Spec.VolumeMode)
	}
	if pv.Spec.Local != nil || pv.Spec.HostPath != nil || pv.Spec.NFS != nil || pv.Spec.CSI != nil {
		return nil
	}
	return fmt.Errorf("PersistentVolume %s: spec.%s: this version mounts only local, hostPath, nfs and csi", pv.Name, unionMember(pv.Spec.PersistentVolumeSource))
}

// NeedsAPIPod returns the field, if any, through which a volume depends on an API object tied to
// its pod's UID. A static pod cannot have such a volume, because its mirror has a different UID.
func NeedsAPIPod(v *v1.Volume) string {
	if v.Ephemeral != nil {
		return "ephemeral"
	}
	if v.Projected != nil {
		for i, s := range v.Projected.Sources {
			if s.PodCertificate != nil {
				return fmt.Sprintf("projected.sources[%d].podCertificate", i)
			}
		}
	}
	return ""
}

// ByRuntime reports whether the container runtime, not the kubelet, mounts a volume.
func ByRuntime(v *v1.Volume) bool { return v.Image != nil }

// sourceField returns the JSON name of a volume's source.
func sourceField(v *v1.Volume) string { return unionMember(v.VolumeSource) }

// unionMember returns the JSON name of the first non-nil pointer field of a union. Reflection covers
// the sources that later API versions add.
func unionMember(union any) string {
	value := reflect.ValueOf(union)
	for i := range value.NumField() {
		field := value.Field(i)
		if field.Kind() == reflect.Pointer && !field.IsNil() {
			name, _, _ := strings.Cut(value.Type().Field(i).Tag.Get("json"), ",")
			return name
		}
	}
	return "no source"
}
