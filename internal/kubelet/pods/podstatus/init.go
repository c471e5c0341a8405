package podstatus

import (
	"fmt"
	"maps"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// initSucceeded reports whether an init container's last run, whose end may be nil, has done its work.
func (in *Input) initSucceeded(container string, ended *v1.ContainerStateTerminated) bool {
	return in.succeeded(container, ended) && !in.initRanOutOfMemory(container)
}

// initRanOutOfMemory reports whether an OOM kill in an init container holds up the pod, whatever the exit code.
// It does not if the regular containers have started all the same, as under Holdfast 0.9.0.
func (in *Input) initRanOutOfMemory(container string) bool {
	run := in.Observed.Container(container)
	return in.inNewestSandbox(run) && run.Reason == reason.OOMKilled && !regularStarted(in)
}

// waitsWithInitFailure returns in.Waits, and adds a wait for the regular containers if an init container has
// completed once and cannot start in a new sandbox. Unless the pod's restart policy is Always, the API does not let
// that init container leave the state terminated, so only the containers that wait for it can show the cause.
func waitsWithInitFailure(in *Input, initStatuses []v1.ContainerStatus) map[string]reason.Wait {
	for i := range initStatuses {
		s := &initStatuses[i]
		cause, waits := in.Waits[s.Name]
		if !waits || s.State.Terminated == nil || in.inNewestSandbox(in.Observed.Container(s.Name)) {
			continue
		}

		all := map[string]reason.Wait{}
		for _, c := range in.Pod.Spec.Containers {
			all[c.Name] = reason.Wait{
				Reason:  reason.CreateContainerError,
				Message: fmt.Sprintf("init container %s cannot start again: %s: %s", s.Name, cause.Reason, cause.Message),
			}
		}
		maps.Copy(all, in.Waits)
		return all
	}
	return in.Waits
}
