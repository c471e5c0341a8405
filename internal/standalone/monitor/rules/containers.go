package rules

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
)

const (
	// loopRestarts is the number of restarts from which a running container may be in a crash loop.
	loopRestarts = 3
	// runSlack allows for the runs of a crash loop to differ in length. A run is the time from one start of
	// a container to its exit.
	runSlack = 10 * time.Second
	// startGrace is how long after the agent's start a container may still show the exit that the node's
	// stop caused.
	startGrace = time.Minute

	// startError is containerd's reason for a container whose process it could not start.
	startError = "StartError"

	moreMemory = "raise resources.limits.memory, or find what uses the memory"
)

// containerProblems returns at most one problem for each container of an active pod.
func (e *evaluation) containerProblems(pod *v1.Pod) []health.Problem {
	var problems []health.Problem
	for _, s := range workloads.ContainerStatuses(pod) {
		p, found := e.waitingContainer(pod, s)
		if !found {
			p, found = e.exitedContainer(pod, s)
		}
		if found {
			problems = append(problems, p)
		}
	}
	// If the OOM killer kills a process and the container survives, only an event shows the kill.
	kill := e.lastEvent(eventUID(pod), reason.OOMKilling)
	if kill != nil && !health.Has(problems, health.OutOfMemory) && e.Now.Sub(lastSeen(kill)) <= recent {
		problems = append(problems, health.Problem{
			Code: health.OutOfMemory, Severity: health.Warning, Message: kill.Message, Hint: moreMemory, Since: lastSeen(kill),
		})
	}
	return problems
}

// waitingContainer reports a container that the node cannot create.
func (e *evaluation) waitingContainer(pod *v1.Pod, s *v1.ContainerStatus) (_ health.Problem, found bool) {
	w := s.State.Waiting
	if w == nil || !workloads.IsFailedWait(w.Reason) || w.Reason == reason.CrashLoopBackOff {
		return health.Problem{}, false
	}
	p := health.Problem{
		Code: health.ContainerCannotStart, Severity: health.Error, Hint: e.describePod(pod),
		Message: fmt.Sprintf("%s: container %s cannot start", cmp.Or(w.Message, w.Reason), s.Name),
	}
	switch w.Reason {
	case reason.ErrImagePull, reason.ImagePullBackOff, reason.ErrImageNeverPull, reason.InvalidImageName,
		reason.RegistryUnavailable, reason.SignatureValidationFailed:
		cause, hint := pullFailure(w)
		if e.isStandalone() && w.Reason != reason.InvalidImageName {
			hint += ownImageHint
		}
		p.Code = health.ImagePullFailed
		p.Message = cause + ": cannot pull image " + imageOf(pod, s)
		p.Hint = hint
	case reason.CreateContainerConfigError:
		p.Hint = "create the ConfigMap or Secret that the pod refers to, or correct the pod's spec"
	case reason.CreateContainerError:
		if match := privateMount.FindStringSubmatch(w.Message); match != nil {
			p.Hint = fmt.Sprintf(`run "mount --make-rshared %s" where the node runs, and repeat that at each boot`, shellword.Quote(match[1]))
		}
	case reason.PostStartHookError: // the message may quote the hook's output
		p.Message = "the postStart hook of container " + s.Name + " fails"
	}
	return p, true
}

// privateMount matches containerd's error for a volume with mount propagation on a mount that has none.
var privateMount = regexp.MustCompile(`is mounted on "([^"]+)" but it is not a shared`)

// imageOf returns the image that a container waits for. Its status may still name the previous image.
func imageOf(pod *v1.Pod, s *v1.ContainerStatus) string {
	for _, containers := range [][]v1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		if i := slices.IndexFunc(containers, func(c v1.Container) bool { return c.Name == s.Name }); i >= 0 {
			return containers[i].Image
		}
	}
	return s.Image
}

// exitedContainer reports a container that is down after an exit, or has not yet shown that it
// will stay up.
func (e *evaluation) exitedContainer(pod *v1.Pod, s *v1.ContainerStatus) (_ health.Problem, found bool) {
	exit := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated)
	if exit == nil {
		return health.Problem{}, false
	}
	p := health.Problem{
		Code: health.CrashLoop, Severity: e.exitSeverity(pod, s, exit), Message: describeExit(s.Name, exit), Log: logOf(s),
		Hint: fmt.Sprintf(`see "holdfast logs pod/%s -n %s -c %s --previous"`, pod.Name, pod.Namespace, s.Name),
	}
	if s.RestartCount == 0 && s.State.Terminated != nil { // there is no previous run
		p.Hint = e.describePod(pod)
	}

	switch {
	case exit.Reason == reason.OOMKilled && exit.ExitCode != 0:
		p.Code = health.OutOfMemory
		p.Hint = moreMemory
		if e.Now.Sub(exit.FinishedAt.Time) <= recent {
			p.Severity = cmp.Or(p.Severity, health.Warning)
		}
	case exit.Reason == startError:
		p.Code = health.ContainerCannotStart
		p.Hint = "check its command, working directory and mounts against the image"
	case e.failsLiveness(pod, exit):
		p.Message = "container " + s.Name + " is restarted because its liveness probe fails"
		p.Hint = e.describePod(pod)
	case exit.ExitCode == 0:
		p.Hint = "a command that finishes belongs in a Job"
	}

	switch {
	case s.RestartCount == 1:
		p.Message += ", 1 restart"
	case s.RestartCount > 1:
		p.Message += fmt.Sprintf(", %d restarts", s.RestartCount)
	}
	return p, p.Severity != ""
}

// exitSeverity returns "" unless a container's last exit is part of a failure that goes on.
func (e *evaluation) exitSeverity(pod *v1.Pod, s *v1.ContainerStatus, exit *v1.ContainerStateTerminated) health.Severity {
	lastRun := exit.FinishedAt.Sub(exit.StartedAt.Time)
	// A run that began before the agent did may have been ended by the node's stop or a reboot. The run's
	// finish time cannot show this: after a reboot, the finish time is when the runtime noticed the exit.
	interrupted := exit.StartedAt.Time.Before(e.Started) && !e.wasLooping(pod, exit)
	looping := s.RestartCount >= loopRestarts && lastRun < recent && !interrupted

	if waiting := s.State.Waiting; waiting != nil {
		if waiting.Reason == reason.CrashLoopBackOff {
			return health.Error
		}
		return "" // The container is being started again, as after a reboot.
	}

	running := s.State.Running
	if running == nil {
		// After a reboot every container is terminated for a moment, until the kubelet starts it again.
		hasJustStarted := e.Now.Sub(e.Started) < startGrace
		awaitsStart := interrupted && hasJustStarted && exit.Reason != startError
		if exit.ExitCode != 0 && !awaitsStart {
			return health.Error
		}
		return ""
	}

	hasOutlastedLastRun := e.Now.Sub(running.StartedAt.Time) > 2*lastRun+runSlack
	if !looping || hasOutlastedLastRun {
		return ""
	}
	if exit.ExitCode != 0 && lastRun < time.Minute {
		return health.Error
	}
	return health.Warning
}

// wasLooping reports whether the last evaluation found a pod's workload in a crash loop or, if the exit was an
// OOM kill, out of memory. That evaluation may precede a restart of the agent.
func (e *evaluation) wasLooping(pod *v1.Pod, exit *v1.ContainerStateTerminated) bool {
	code := health.CrashLoop
	if exit.Reason == reason.OOMKilled {
		code = health.OutOfMemory
	}
	workload := e.owners.OfPod(pod)
	return slices.ContainsFunc(e.Ongoing, func(p health.Problem) bool { return p.Code == code && p.Object == workload })
}

// failsLiveness reports whether a liveness probe failed during a run.
func (e *evaluation) failsLiveness(pod *v1.Pod, run *v1.ContainerStateTerminated) bool {
	return slices.ContainsFunc(e.events[eventUID(pod)], func(event *v1.Event) bool {
		isLivenessFailure := event.Reason == reason.Unhealthy && strings.HasPrefix(event.Message, "Liveness")
		return isLivenessFailure && !lastSeen(event).Before(run.StartedAt.Time)
	})
}

func describeExit(container string, exit *v1.ContainerStateTerminated) string {
	switch exit.Reason {
	case reason.OOMKilled:
		return "container " + container + " ran out of memory"
	case startError:
		cause := afterLast(exit.Message, "during container init: ", "unable to start container process: ")
		return fmt.Sprintf("%s: container %s cannot start", cause, container)
	default:
		return fmt.Sprintf("container %s exited with code %d", container, exit.ExitCode)
	}
}

// logOf refers to the log of a container's last completed run, if that run started.
func logOf(s *v1.ContainerStatus) health.Log {
	if exit := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated); exit.Reason == startError {
		return health.Log{}
	}
	return health.Log{Container: s.Name, Previous: s.State.Terminated == nil}
}

// afterLast returns what follows the last occurrence of any of the separators, or else all of text.
func afterLast(text string, separators ...string) string {
	end := 0
	for _, separator := range separators {
		if i := strings.LastIndex(text, separator); i >= 0 {
			end = max(end, i+len(separator))
		}
	}
	return text[end:]
}
