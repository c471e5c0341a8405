package nextstart

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// missingFiles checks the files of the host that a pod requires.
func (n Node) missingFiles(pod *v1.Pod) []Obstacle {
	var obstacles []Obstacle
	for _, v := range podvolumes.Used(pod) {
		if v.HostPath != nil && poddata.MustExist(v.HostPath) && n.HostPathMissing(v.HostPath.Path) {
			obstacles = append(obstacles, Obstacle{
				Cause:          "the hostPath " + v.HostPath.Path + " does not exist, and volume " + v.Name + " needs it",
				Remedy:         "correct the path, or create or mount it; after you plug a device in again, restart the pod",
				HostPathVolume: v.Name,
			})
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
