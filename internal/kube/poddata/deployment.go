package poddata

import (
	"encoding/json"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

// RunsAlone reports whether a Deployment has at most one replica, beside which a second pod could not
// safely run, because both would write the same data or need the same port.
func RunsAlone(d *appsv1.Deployment) bool {
	spec := &d.Spec.Template.Spec
	return ptr.Deref(d.Spec.Replicas, 1) <= 1 && (len(Written(d.Namespace, spec)) > 0 || usesHostPorts(spec))
}

// usesHostPorts is true for every pod on the host's network, which need not declare its ports.
func usesHostPorts(spec *corev1.PodSpec) bool {
	return spec.HostNetwork || declaresHostPorts(spec)
}

func declaresHostPorts(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(slices.Concat(spec.InitContainers, spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 || spec.HostNetwork })
	})
}

// DefaultsToRecreate reports whether an object is a Deployment that [RunsAlone] and names no strategy.
// written is the object as JSON, without the API's defaults.
func DefaultsToRecreate(written []byte) bool {
	var d appsv1.Deployment
	if json.Unmarshal(written, &d) != nil || d.GroupVersionKind() != appsv1.SchemeGroupVersion.WithKind("Deployment") {
		return false
	}
	return d.Spec.Strategy == appsv1.DeploymentStrategy{} && RunsAlone(&d)
}

// RecreatesInChart is [DefaultsToRecreate] for an object of a chart, whose strategy the owner may be unable to
// change. It also overrides a rolling update whose new pod could never be scheduled beside the old pod's host port.
func RecreatesInChart(written []byte) bool {
	var d appsv1.Deployment
	if json.Unmarshal(written, &d) != nil || !RunsAlone(&d) {
		return false
	}
	return DefaultsToRecreate(written) || (d.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType && declaresHostPorts(&d.Spec.Template.Spec))
}

// MinReadySeconds is the default for a Deployment that [DefaultsToMinReady].
const MinReadySeconds = 5

// DefaultsToMinReady reports whether an object is a Deployment with a rolling update that has no way to tell a
// working pod from one that is about to crash. Such a pod is ready as soon as it starts, so the rollout would
// remove the old pod at once. written is the object as JSON, without the API's defaults.
func DefaultsToMinReady(written []byte) bool {
	var d appsv1.Deployment
	var stated struct {
		Spec struct {
			MinReadySeconds *int32 `json:"minReadySeconds"`
		} `json:"spec"`
	}
	if json.Unmarshal(written, &d) != nil || json.Unmarshal(written, &stated) != nil ||
		d.GroupVersionKind() != appsv1.SchemeGroupVersion.WithKind("Deployment") {
		return false
	}
	isRolling := d.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType && !DefaultsToRecreate(written)
	hasProbe := slices.ContainsFunc(d.Spec.Template.Spec.Containers, func(c corev1.Container) bool {
		return c.ReadinessProbe != nil || c.StartupProbe != nil
	})
	deadline := d.Spec.ProgressDeadlineSeconds // The API requires it to be the longer time.
	return isRolling && !hasProbe && stated.Spec.MinReadySeconds == nil && (deadline == nil || *deadline > MinReadySeconds)
}

// Surges reports whether a rollout creates a new pod before it deletes an old one. d has the API's defaults.
func Surges(d *appsv1.Deployment) bool {
	rolling := d.Spec.Strategy.RollingUpdate
	if rolling == nil {
		return false
	}
	surge, err := intstr.GetScaledValueFromIntOrPercent(rolling.MaxSurge, int(ptr.Deref(d.Spec.Replicas, 1)), true)
	return err == nil && surge > 0
}

// OldPodRemedy is the advice for a rolling update whose new pod may need what its old pod holds.
const OldPodRemedy = `if the old pod occupies what the new pod needs, set "strategy: {type: Recreate}"`

// MayHoldLock reports whether a pod can hold something that the scheduler does not know of, and for lack of which
// a second pod would start but not work: the lock of a file, a device, or a port of the host's network.
func MayHoldLock(spec *corev1.PodSpec) bool {
	return spec.HostNetwork || slices.ContainsFunc(Mounts("", spec), func(m Mount) bool { return m.WritesData() || m.Volume.HostPath != nil })
}
