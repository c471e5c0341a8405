package criconfig

import (
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// persistentParent returns the index of the container's mount that contains dir, and dir relative to
// it. ok is false unless that is a writable mount of a claim or a hostPath volume, and dir is below it.
func persistentParent(pod *v1.Pod, c *v1.Container, dir string) (index int, relative string, ok bool) {
	dir = path.Join("/", dir)
	var innermost string
	for i, m := range c.VolumeMounts {
		at := path.Join("/", m.MountPath)
		if rest, ok := fspath.Rel(dir, at); ok && len(at) > len(innermost) {
			index, innermost, relative = i, at, rest
		}
	}
	if innermost == "" || innermost == dir || c.VolumeMounts[index].ReadOnly {
		return 0, "", false
	}

	ok = slices.ContainsFunc(pod.Spec.Volumes, func(v v1.Volume) bool {
		claim := v.PersistentVolumeClaim
		return v.Name == c.VolumeMounts[index].Name && (v.HostPath != nil || (claim != nil && !claim.ReadOnly))
	})
	return index, relative, ok
}

// CoveringMounts returns a mount for each directory that an image declares as a VOLUME below a persistent
// mount. The runtime would otherwise hide that part of the volume under a directory that ends with the container.
func CoveringMounts(pod *v1.Pod, c *v1.Container, declared []string) (mounts []v1.VolumeMount) {
	for _, dir := range declared {
		i, relative, ok := persistentParent(pod, c, dir)
		if !ok {
			continue
		}
		m := c.VolumeMounts[i]
		m.MountPath = path.Join("/", dir)
		if m.SubPathExpr != "" {
			m.SubPathExpr += "/" + strings.ReplaceAll(relative, "$", "$$")
		} else {
			m.SubPath = path.Join(m.SubPath, relative)
		}
		mounts = append(mounts, m)
	}
	return mounts
}
