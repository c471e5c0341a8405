package podsync

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// Event messages, copied from upstream.
const (
	networkNotReadyText  = "network is not ready: %v"
	sandboxChangedText   = "Pod sandbox changed, it will be killed and re-created."
	failedSandboxText    = "Failed to create pod sandbox: %v"
	failedInspectionText = "Unable to get pod sandbox status: %v"
	missingSecretsText   = "Unable to retrieve some image pull secrets (%s); attempting to pull the image may not succeed."
)

// events emits events for pods and their containers.
type events struct {
	recorder record.EventRecorder
}

func (e events) normal(pod *v1.Pod, why, format string, args ...any) {
	e.recorder.Eventf(pod, v1.EventTypeNormal, why, format, args...)
}

func (e events) warn(pod *v1.Pod, why, format string, args ...any) {
	e.recorder.Eventf(pod, v1.EventTypeWarning, why, format, args...)
}

func (e events) warnings(pod *v1.Pod, list []criconfig.Warning) {
	for _, w := range list {
		e.recorder.Event(pod, v1.EventTypeWarning, w.Reason, w.Message)
	}
}

func (e events) container(pod *v1.Pod, name, kind, why, message string) {
	e.recorder.Event(containerRef(pod, name), kind, why, message)
}

// containerRef returns a reference to a pod with the container's field path, which keeps the events
// of different containers apart.
func containerRef(pod *v1.Pod, name string) *v1.ObjectReference {
	return &v1.ObjectReference{
		Kind: "Pod", APIVersion: "v1",
		Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID, ResourceVersion: pod.ResourceVersion,
		FieldPath: fieldPath(pod, name),
	}
}

func fieldPath(pod *v1.Pod, name string) string {
	if name == "" { // an image volume
		return ""
	}
	list := "ephemeralContainers"
	for i := range pod.Spec.InitContainers {
		if pod.Spec.InitContainers[i].Name == name {
			list = "initContainers"
		}
	}
	for i := range pod.Spec.Containers {
		if pod.Spec.Containers[i].Name == name {
			list = "containers"
		}
	}
	return fmt.Sprintf("spec.%s{%s}", list, name)
}

// describe formats a pod for messages as upstream does.
func describe(pod *v1.Pod) string {
	return fmt.Sprintf("%s_%s(%s)", pod.Name, pod.Namespace, pod.UID)
}
