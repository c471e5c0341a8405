// Package diagnosis says why a pod or a container is down, from its status, its warnings and the journal of exits.
// Rollouts, problems and one-shot runs share it, and differ only in how long they wait. All functions are pure.
package diagnosis

import (
	"cmp"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// A Kind is a class of causes.
type Kind int

// The kinds.
const (
	// None means that the container runs, has succeeded, or is about to start.
	None Kind = iota
	// Unschedulable means that the scheduler has found no node for the pod.
	Unschedulable
	// NoImage means that the image is not available.
	NoImage
	// CannotStart means that the sandbox or the container cannot be created, or the process not be executed.
	CannotStart
	// Crashed means that the container is down after an exit.
	Crashed
)

// A Finding is the diagnosis of one container.
type Finding struct {
	Kind Kind
	// Cause is set for NoImage and CannotStart. It never quotes the container's output.
	Cause string
	// Exit is the end of the failed run. It is nil if there was no run.
	Exit *v1.ContainerStateTerminated
}

// Container diagnoses a container from its status alone.
func Container(s *v1.ContainerStatus) Finding {
	waiting := cmp.Or(s.State.Waiting, &v1.ContainerStateWaiting{})
	cause := cmp.Or(waiting.Message, waiting.Reason)
	exit := s.State.Terminated

	switch waiting.Reason {
	case reason.ErrImagePull, reason.ImagePullBackOff, reason.ErrImageNeverPull, reason.InvalidImageName, reason.ImageInspectError,
		reason.RegistryUnavailable, reason.SignatureValidationFailed:
		return Finding{Kind: NoImage, Cause: cause}
	case reason.CreateContainerConfigError, reason.CreateContainerError, reason.RunContainerError:
		return Finding{Kind: CannotStart, Cause: StartCause(cause)}
	case reason.CrashLoopBackOff, reason.PostStartHookError:
		exit = s.LastTerminationState.Terminated
	}

	switch {
	case exit == nil, WasLost(exit):
		return Finding{}
	case NeverStarted(exit):
		return Finding{Kind: CannotStart, Cause: StartCause(cmp.Or(exit.Message, exit.Reason)), Exit: exit}
	case s.State.Terminated != nil && exit.ExitCode == 0:
		return Finding{} // a container that should go on running is in CrashLoopBackOff next
	default:
		return Finding{Kind: Crashed, Exit: exit}
	}
}

// NeverStarted reports whether a container has terminated before its process began.
func NeverStarted(exit *v1.ContainerStateTerminated) bool {
	return exit.Reason == "StartError" || exit.Reason == "ContainerCannotRun"
}

// WasLost reports whether a container has ended with its host or its runtime, as in a power cut or a shutdown.
func WasLost(exit *v1.ContainerStateTerminated) bool {
	return exit.Reason == "Unknown" || exit.Reason == reason.ContainerStatusUnknown || exit.Reason == reason.Interrupted
}

// StartCause returns the error of a start without what the layers of the runtime have put before it.
func StartCause(message string) string {
	for _, prefix := range []string{"unable to start container process: ", "during container init: "} {
		if _, cause, found := strings.Cut(message, prefix); found {
			message = cause
		}
	}
	return message
}
