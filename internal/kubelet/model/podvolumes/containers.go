package podvolumes

import (
	"iter"

	v1 "k8s.io/api/core/v1"
)

// containers returns the init containers and containers of a pod, in order.
func containers(pod *v1.Pod) iter.Seq[*v1.Container] {
	return func(yield func(*v1.Container) bool) {
		for _, list := range [][]v1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
			for i := range list {
				if !yield(&list[i]) {
					return
				}
			}
		}
	}
}

// allContainers is like containers, with the ephemeral containers at the end.
func allContainers(pod *v1.Pod) iter.Seq[*v1.Container] {
	return func(yield func(*v1.Container) bool) {
		for c := range containers(pod) {
			if !yield(c) {
				return
			}
		}
		for i := range pod.Spec.EphemeralContainers {
			if !yield((*v1.Container)(&pod.Spec.EphemeralContainers[i].EphemeralContainerCommon)) {
				return
			}
		}
	}
}

// Used returns the volumes of a pod for which [IsUsed] is true, each with its index in the spec.
func Used(pod *v1.Pod) iter.Seq2[int, *v1.Volume] {
	return func(yield func(int, *v1.Volume) bool) {
		for i := range pod.Spec.Volumes {
			v := &pod.Spec.Volumes[i]
			if IsUsed(pod, v.Name) && !yield(i, v) {
				return
			}
		}
	}
}

// IsUsed reports whether a container of a pod mounts a volume, has it as a device, or reads a variable from
// it. As upstream, the node ignores any other volume, so its source need not exist or be supported. Charts
// often declare a volume always, and mount it only for some values.
func IsUsed(pod *v1.Pod, volume string) bool {
	if mounts, devices := usedAs(pod, volume); mounts || devices {
		return true
	}
	for c := range allContainers(pod) {
		for _, variable := range c.Env {
			if from := variable.ValueFrom; from != nil && from.FileKeyRef != nil && from.FileKeyRef.VolumeName == volume {
				return true
			}
		}
	}
	return false
}

// usedAs reports whether a pod's containers use a volume as a mount and as a device.
func usedAs(pod *v1.Pod, volume string) (mounts, devices bool) {
	for c := range allContainers(pod) {
		for _, m := range c.VolumeMounts {
			mounts = mounts || m.Name == volume
		}
		for _, d := range c.VolumeDevices {
			devices = devices || d.Name == volume
		}
	}
	return mounts, devices
}

// fsUser returns the user that all containers run as, or nil if they differ. As upstream, token
// files are then readable only by that user.
func fsUser(pod *v1.Pod) *int64 {
	var user *int64
	for c := range containers(pod) {
		var own *int64
		if sc := pod.Spec.SecurityContext; sc != nil {
			own = sc.RunAsUser
		}
		if sc := c.SecurityContext; sc != nil && sc.RunAsUser != nil {
			own = sc.RunAsUser
		}
		if own == nil {
			return nil
		}
		if user != nil && *user != *own {
			return nil
		}
		user = own
	}
	return user
}
