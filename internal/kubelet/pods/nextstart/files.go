package nextstart

import (
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// missingFiles checks the files of the host that a pod requires.
func (n Node) missingFiles(pod *v1.Pod) []Obstacle {
	var obstacles []Obstacle
	for _, v := range podvolumes.Used(pod) {
		for _, path := range n.requiredPaths(pod, v.Name, v.HostPath) {
			if !n.HostPathMissing(path) {
				continue
			}
			obstacle := Obstacle{
				Cause:          "the hostPath " + path + " does not exist, and volume " + v.Name + " needs it",
				Remedy:         "correct the path, or create or mount it; after you plug a device in again, restart the pod",
				HostPathVolume: v.Name,
			}
			if pathclass.IsSocket(path) {
				obstacle.Remedy = "start the service that listens there, or correct the path; for a directory, set the type DirectoryOrCreate"
			}
			obstacles = append(obstacles, obstacle)
		}
	}
	for _, profile := range seccompProfiles(pod) {
		if n.ProfileMissing(profile) {
			obstacles = append(obstacles, Obstacle{
				Cause:  "the seccomp profile " + profile + " does not exist",
				Remedy: shellword.Remedyf("put the file into %s, or correct the pod's localhostProfile", n.ProfileDir),
			})
		}
	}
	return obstacles
}

// requiredPaths returns the paths without which a container does not start with a volume. source is nil unless that
// is a hostPath.
func (n Node) requiredPaths(pod *v1.Pod, volume string, source *v1.HostPathVolumeSource) []string {
	if source == nil {
		return nil
	}
	if poddata.MustExist(source) && n.HostPathMissing(source.Path) {
		return []string{source.Path}
	}

	mounts := slices.DeleteFunc(poddata.Mounts(pod.Namespace, &pod.Spec), func(m poddata.Mount) bool { return m.Volume.HostPath == nil })
	pathOf := func(m poddata.Mount) string { return filepath.Join(m.Volume.HostPath.Path, m.SubPath) }
	var paths []string
	for _, m := range mounts {
		path := pathOf(m)
		hasType := m.SubPath == "" && ptr.Deref(source.Type, v1.HostPathUnset) != v1.HostPathUnset
		if m.Volume.Name != volume || hasType || !pathclass.IsSpecialFile(path) {
			continue
		}
		// Another container of the pod may be the server.
		mayListen := func(other poddata.Mount) bool {
			return other.Container != m.Container && other.Writable && fspath.Below(path, pathOf(other))
		}
		if !pathclass.IsSocket(path) || !slices.ContainsFunc(mounts, mayListen) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// seccompProfiles returns the localhost profiles that apply to a pod's containers.
func seccompProfiles(pod *v1.Pod) []string {
	var names []string
	for _, c := range criconfig.Containers(pod) {
		own := ptr.Deref(c.SecurityContext, v1.SecurityContext{})
		profile := own.SeccompProfile
		if profile == nil && pod.Spec.SecurityContext != nil {
			profile = pod.Spec.SecurityContext.SeccompProfile
		}
		// The runtime applies no profile to a privileged container.
		if profile != nil && profile.LocalhostProfile != nil && !ptr.Deref(own.Privileged, false) {
			names = append(names, *profile.LocalhostProfile)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
