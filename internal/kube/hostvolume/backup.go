package hostvolume

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// List returns the volumes of a pod or a template that concern backups: those that it can write to, and those for
// which it has an annotation. It leaves [Volume.Excluded] and [Volume.Created] empty.
func List(annotations map[string]string, spec corev1.PodSpec) (volumes []Volume) {
	writable := mountedWritable(spec)
	for _, v := range spec.Volumes {
		mode := annotations[wellknown.BackupVolumePrefix+v.Name]
		switch {
		case v.HostPath != nil && isPersistent(v.HostPath) && (mode != "" || writable[v.Name]):
			volumes = append(volumes, Volume{Path: path.Clean(v.HostPath.Path), Name: v.Name, Mode: mode})
		case v.NFS != nil && !v.NFS.ReadOnly && writable[v.Name]:
			// The API accepts any text in these fields.
			volumes = append(volumes, Volume{Path: fmt.Sprintf("nfs://%.253s%.1024s", v.NFS.Server, v.NFS.Path), Name: v.Name, Mode: mode})
		}
	}
	return volumes
}

// Of is [List] with the excluded and the created paths of each volume. Their number can grow with the square of the
// number of volumes, so the pod's author must be trusted with the host.
func Of(annotations map[string]string, spec corev1.PodSpec) []Volume {
	volumes := List(annotations, spec)
	for i, outer := range volumes {
		var excluded []string
		for _, inner := range volumes {
			if relative, ok := fspath.Rel(inner.Path, outer.Path); ok && relative != "." && inner.Mode == wellknown.BackupExclude {
				excluded = append(excluded, relative)
			}
		}
		volumes[i].Excluded = strings.Join(excluded, "\n")
		volumes[i].Created = strings.Join(createdDirs(spec, outer.Name), "\n")
	}
	return volumes
}

// IsCreated reports whether the start of a pod creates a missing directory for a volume, whose source may be nil. A pod
// waits for a hostPath volume of any other type.
func IsCreated(source *corev1.HostPathVolumeSource) bool {
	if source == nil {
		return false
	}
	kind := ptr.Deref(source.Type, corev1.HostPathUnset)
	return kind == corev1.HostPathUnset || kind == corev1.HostPathDirectoryOrCreate
}

// createdDirs returns the paths for [Volume.Created].
func createdDirs(spec corev1.PodSpec, volume string) []string {
	isCreated := slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == volume && IsCreated(v.HostPath) })
	dirs := sets.New[string]()
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, mount := range c.VolumeMounts {
			if isCreated && mount.Name == volume && !mount.ReadOnly {
				dirs.Insert(".", path.Clean(mount.SubPath))
			}
		}
	}
	return sets.List(dirs)
}

// OfChart is [Of] for a pod of a HelmChart with some annotations, which override the pod's own. Many charts have no
// value for the annotations of their pods. chart may be nil.
func OfChart(chart, annotations map[string]string, spec corev1.PodSpec) []Volume {
	merged := map[string]string{}
	maps.Copy(merged, annotations)
	maps.Copy(merged, chart)
	volumes := Of(merged, spec)
	for i, v := range volumes {
		volumes[i].ByChart = chart[wellknown.BackupVolumePrefix+v.Name] != ""
	}
	return volumes
}

// Writable returns the paths of those hostPath volumes of a pod or a template in which it can store data.
func Writable(spec corev1.PodSpec) (paths []string) {
	for _, v := range List(nil, spec) {
		if !v.IsNFS() {
			paths = append(paths, v.Path)
		}
	}
	return paths
}

// ReadOnly returns the paths of the owner's files and directories that a pod or a template can only read.
func ReadOnly(spec corev1.PodSpec) (paths []string) {
	writable := mountedWritable(spec)
	for _, v := range spec.Volumes {
		if v.HostPath != nil && !writable[v.Name] && ClassOf(v.HostPath).NeedsBackup() {
			paths = append(paths, path.Clean(v.HostPath.Path))
		}
	}
	return paths
}

// IsNFS reports whether the volume is an NFS export that a pod mounts without a claim.
func (v Volume) IsNFS() bool { return strings.HasPrefix(v.Path, "nfs://") }

// ExcludedPaths returns the paths in Excluded.
func (v Volume) ExcludedPaths() []string { return lines(v.Excluded) }

// CreatedPaths returns the paths in Created.
func (v Volume) CreatedPaths() []string { return lines(v.Created) }

func lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}
