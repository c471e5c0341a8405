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
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

const (
	// loopRestarts is the number of restarts from which a running container may be in a crash loop.
	loopRestarts = 3
	// runSlack allows for the runs of a crash loop to differ in length. A run is the time from one start of
	// a container to its exit.
	runSlack = 10 * time.Second
	// startGrace is how long the restart of a container may take, after its exit or the agent's start.
	startGrace = time.Minute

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
	kill := e.evidence.Warnings.Last(diagnosis.Subject(pod), e.Now.Add(-recent), reason.OOMKilling)
	if kill != nil && !health.Has(problems, health.OutOfMemory) {
		p := health.Problem{
			Code: health.OutOfMemory, Severity: health.Warning, Message: kill.Message, Hint: memoryRemedy(pod), Since: diagnosis.LastSeen(kill),
		}
		if remedy, ok := e.hostOutOfMemory(pod, "", p.Since); ok {
			p.Message = "a process was killed because the host ran out of memory"
			p.Hint = remedy
		}
		problems = append(problems, p)
	}
	return problems
}

// waitingContainer reports a container that the node cannot create.
func (e *evaluation) waitingContainer(pod *v1.Pod, s *v1.ContainerStatus) (_ health.Problem, found bool) {
	w := s.State.Waiting
	// The kubelet reports DataInUse, because only it knows the remedy.
	if w == nil || !workloads.IsFailedWait(w.Reason) || w.Reason == reason.CrashLoopBackOff || w.Reason == reason.DataInUse {
		return health.Problem{}, false
	}
	p := health.Problem{
		Code: health.ContainerCannotStart, Severity: health.Error, Hint: e.describePod(pod),
		Message: fmt.Sprintf("%s: container %s cannot start", cmp.Or(w.Message, w.Reason), s.Name),
	}
	switch {
	case diagnosis.Container(s).Kind == diagnosis.NoImage:
		cause, hint := pullFailure(w)
		if e.isStandalone() && w.Reason != reason.InvalidImageName {
			hint += ownImageHint
		}
		p.Code = health.ImagePullFailed
		p.Image = imageOf(pod, s)
		p.Message = cause + ": cannot pull image " + e.withLoadedVersions(p.Image)
		p.Hint = hint
	case w.Reason == reason.CreateContainerConfigError && reason.IsMayRunAsRoot(w.Message):
		p.Hint = "set securityContext.runAsUser to a number other than 0, or remove runAsNonRoot"
	case w.Reason == reason.CreateContainerConfigError && reason.IsAwaitingHostPath(w.Message):
		p.Hint = "mount the disk, attach the device or start the socket's service, and the container starts automatically; if it is gone for good, correct or remove the volume"
	case w.Reason == reason.CreateContainerConfigError:
		p.Hint = "create the ConfigMap or Secret that the pod refers to, or correct the pod's spec"
	case w.Reason == reason.CreateContainerError:
		if match := privateMount.FindStringSubmatch(w.Message); match != nil {
			p.Hint = shellword.Remedyf("run %q where the node runs, and repeat that at each boot", shellword.Command("mount --make-rshared", match[1]))
		}
	case w.Reason == reason.PostStartHookError: // the message may quote the hook's output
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
	end := e.evidence.Ending(pod, s.Name, exit)
	p := health.Problem{
		Code: health.CrashLoop, Severity: e.exitSeverity(pod, s, exit, end), Message: end.Cause, Log: diagnosis.LogOf(s),
		Hint: previousLog(pod, s.Name),
	}
	if s.RestartCount == 0 && s.State.Terminated != nil { // there is no previous run
		p.Hint = e.describePod(pod)
	}

	switch {
	case end.By == journal.Kernel:
		p.Code = health.OutOfMemory
		p.Hint = memoryRemedy(pod)
		p.Since = exit.FinishedAt.Time
		if remedy, ok := e.hostOutOfMemory(pod, s.Name, p.Since); ok {
			p.Message = "container " + s.Name + " was killed because the host ran out of memory"
			p.Hint = remedy
		}
		if e.Now.Sub(exit.FinishedAt.Time) <= recent {
			p.Severity = cmp.Or(p.Severity, health.Warning)
		}
	case diagnosis.NeverStarted(exit):
		p.Code = health.ContainerCannotStart
		p.Hint = "check its command, working directory and mounts against the image"
		if strings.Contains(exit.Message, "OOM-killed") { // runc's words
			p.Hint = memoryRemedy(pod)
		}
		if strings.Contains(exit.Message, "/run/secrets/kubernetes.io") {
			p.Hint = `Kubernetes mounts a token below /run/secrets: add "automountServiceAccountToken: false" to the pod's spec, or choose another mountPath`
		}
	case end.By != journal.Itself:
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
func (e *evaluation) exitSeverity(pod *v1.Pod, s *v1.ContainerStatus, exit *v1.ContainerStateTerminated, end diagnosis.Ending) health.Severity {
	lastRun := exit.FinishedAt.Sub(exit.StartedAt.Time)
	looping := s.RestartCount >= loopRestarts && lastRun < recent && !end.Interrupted && end.Count != 1

	if waiting := s.State.Waiting; waiting != nil {
		if waiting.Reason == reason.CrashLoopBackOff {
			return health.Error
		}
		return "" // The container is being started again, as after a reboot.
	}

	running := s.State.Running
	if running == nil {
		if end.Interrupted && !diagnosis.NeverStarted(exit) {
			return "" // It has ended with the node. Whatever delays its start is another problem.
		}
		// After a single crash, a container is terminated until the kubelet starts it again.
		expectsStart := end.Count == 1 && serves(pod) && !diagnosis.NeverStarted(exit)
		waited := min(e.Now.Sub(e.Started), e.Now.Sub(exit.FinishedAt.Time))
		if exit.ExitCode != 0 && (!expectsStart || waited >= startGrace) {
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

// memoryRemedy returns the remedy for a pod that has reached a memory limit.
func memoryRemedy(pod *v1.Pod) shellword.Remedy {
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir != nil && v.EmptyDir.Medium == v1.StorageMediumMemory {
			return shellword.Remedyf("%s; the files in volume %s count too, until the pod is deleted, so give it a sizeLimit below the limit", moreMemory, v.Name)
		}
	}
	return moreMemory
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
