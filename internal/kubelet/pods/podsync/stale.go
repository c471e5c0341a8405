package podsync

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

const staleMountsText = "Container %s has mounts from a directory that the kubelet no longer uses, so its ConfigMaps, Secrets and tokens are not updated; %s"

// checkMounts emits an event if a running container has stale mounts, and reports whether the pod
// must restart. A mount is stale if it leads into a former pod directory. The whole pod restarts, so
// that its init containers fill the new volumes. A pod whose containers could not start again continues
// to run.
func (r *run) checkMounts() (restart bool) {
	i := slices.IndexFunc(r.status.Containers, func(c observed.ContainerStatus) bool {
		return c.State == observed.Running && r.s.cfg.Dirs.HasStaleMounts(r.pod.UID, &c)
	})
	if i < 0 {
		return false
	}
	name := r.status.Containers[i].Name
	restartable := slices.ContainsFunc(r.pod.Spec.Containers, func(c v1.Container) bool { return podutil.IsContainerRestartable(r.pod.Spec, c) })
	if !restartable {
		r.s.events.warn(r.pod, reason.StaleMounts, staleMountsText, name, "the restart policy forbids a restart, so delete the pod if it needs them")
		return false
	}
	r.s.log.Warn("restarting pod with mounts from a directory that is no longer used", "pod", r.name(), "container", name)
	r.s.events.warn(r.pod, reason.StaleMounts, staleMountsText, name, "restarting the pod")
	return true
}
