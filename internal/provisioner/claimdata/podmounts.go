package claimdata

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// PodMounts says where running containers have mounted each claim, named NAMESPACE/NAME, and each path of the host.
type PodMounts map[string][]diskprobe.VolumeMount

// Add adds the mounts of a pod. They stay sorted by container.
func (p PodMounts) Add(pod *corev1.Pod) {
	names := map[string]string{}
	for _, v := range pod.Spec.Volumes {
		switch {
		case v.HostPath != nil:
			names[v.Name] = filepath.Clean(v.HostPath.Path)
		case v.PersistentVolumeClaim != nil:
			names[v.Name] = pod.Namespace + "/" + v.PersistentVolumeClaim.ClaimName
		}
	}
	ids := map[string]string{}
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if status.State.Running != nil {
			_, ids[status.Name], _ = strings.Cut(status.ContainerID, "://")
		}
	}

	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if name := names[m.Name]; name != "" && ids[c.Name] != "" {
				p[name] = append(p[name], volumeMount(ids[c.Name], m, c.VolumeMounts))
				slices.SortStableFunc(p[name], func(a, b diskprobe.VolumeMount) int { return strings.Compare(a.ContainerID, b.ContainerID) })
			}
		}
	}
}

// volumeMount describes one of all mounts of the container with that ID. A subPathExpr is known up to its first variable.
func volumeMount(id string, m corev1.VolumeMount, all []corev1.VolumeMount) diskprobe.VolumeMount {
	v := diskprobe.VolumeMount{ContainerID: id, Point: filepath.Join("/", m.MountPath), SubPath: cmp.Or(m.SubPath, m.SubPathExpr)}
	if known, _, ok := strings.Cut(m.SubPathExpr, "$("); ok {
		v.SubPath, v.IsPrefix = filepath.Dir(known), true
	}
	for _, other := range all {
		if point := filepath.Join("/", other.MountPath); fspath.Below(point, v.Point) {
			v.Nested = append(v.Nested, point)
		}
	}
	return v
}

// An OtherDirectoryError says that pods write a volume's data to another directory than a backup would read.
type OtherDirectoryError struct {
	Message string
	Hint    shellword.Remedy
}

func (e *OtherDirectoryError) Error() string { return e.Message + ": " + string(e.Hint) }

// checkWriters returns an [OtherDirectoryError] if a container writes the data of a volume to another place than the one
// that a backup would read.
func (s *Session) checkWriters(v *Volume, at place) error {
	dir := at.path
	backing, err := s.inventory.BackingOf(dir)
	if err != nil {
		return err
	}
	isExcluded := func(path string) bool {
		return slices.ContainsFunc(v.excludedPaths, func(relative string) bool { return fspath.Within(path, filepath.Join(dir, relative)) })
	}

	// A container keeps a disk that the host has unmounted inside the volume. No other check would notice that disk.
	parts := map[string]diskprobe.Backing{dir: backing}
	for _, m := range s.Disks.Submounts(s.confine(v.Path)) {
		if backing.MountPointOf(m.Point) != m.Point && !isExcluded(m.Point) {
			if parts[m.Point], err = s.inventory.BackingOf(m.Point); err != nil {
				return err
			}
		}
	}

	mounts := s.mounts()
	// Only the containers of podMounts count, and those were running before the first list.
	containers := sync.OnceValue(s.containers.Recent)
	var writers []diskprobe.Container
	for name, given := range s.podMounts {
		source := at.data()
		if name != v.Claim {
			if v.Kind == File {
				continue
			}
			source = s.sourceOf(mounts, name)
		}
		inner, isInside := fspath.Rel(source, dir)
		isRead := isInside && !isExcluded(source) && backing.MountPointOf(source) == backing.MountPointOf(dir)
		if !isRead && !fspath.Within(dir, source) {
			continue
		}

		compare := func(c diskprobe.Container, m diskprobe.VolumeMount) (access diskprobe.Access) {
			for part, backing := range parts {
				if relative, ok := fspath.Rel(part, filepath.Join(source, m.SubPath)); ok && !m.IsPrefix && (part != dir || !isRead) {
					access = max(access, backing.CompareInside(c, m, relative))
				}
			}
			if !isRead || isExcluded(filepath.Join(source, m.SubPath)) {
				return access
			}
			if inner != "." {
				m.SubPath = filepath.Join(inner, m.SubPath)
			}
			return max(access, backing.Compare(c, m))
		}
		writers = append(writers, usersOf(containers(), given, compare, diskprobe.WritesOther)...)
	}

	switch pods := s.ownPods(writers); {
	case pods == "":
		return nil
	case v.Kind == File:
		return &OtherDirectoryError{fmt.Sprintf("%s was replaced, and these pods still use the former file, which backups do not read: %s", v.Path, pods), otherFileHint}
	default:
		return &OtherDirectoryError{otherDirectory(v.Path, pods), otherDirectoryHint}
	}
}

const otherFileHint = "if a pod has written the file since, first copy it out of the container, which has the only copy; " +
	"then run holdfast stop APP and holdfast start APP for the application of each pod"

// sourceOf returns the directory of a key of [PodMounts], or "" if that cannot contain the data of another volume.
func (s *Session) sourceOf(mounts mounttable.Table, name string) string {
	if filepath.IsAbs(name) && pathclass.OnNode(name, s.cfg.Owner.Root).IsData() {
		return mounts.Resolve(s.confine(name))
	}
	for _, v := range s.volumes {
		if v.Claim == name && v.Kind == Path {
			return mounts.Resolve(s.confine(v.Path))
		}
	}
	return ""
}
