package podstatus

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A group is one of the three lists of containers in a pod.
type group int

const (
	initContainers group = iota
	regularContainers
	ephemeralContainers
)

// Upstream's exit code and messages for a container that ran and has disappeared from the runtime.
const (
	lostExitCode       = 137
	lostWhileDeleted   = "The container could not be located when the pod was deleted.  The container used to be Running"
	lostWhenTerminated = "The container could not be located when the pod was terminated"
	lostInit           = "Unable to get init container status from container runtime and pod has been initialized, treat it as exited normally"
)

func (g group) containers(pod *v1.Pod) []v1.Container {
	switch g {
	case initContainers:
		return pod.Spec.InitContainers
	case ephemeralContainers:
		var containers []v1.Container
		for _, c := range pod.Spec.EphemeralContainers {
			containers = append(containers, v1.Container(c.EphemeralContainerCommon))
		}
		return containers
	default:
		return pod.Spec.Containers
	}
}

func (g group) previous(s *v1.PodStatus) []v1.ContainerStatus {
	switch g {
	case initContainers:
		return s.InitContainerStatuses
	case ephemeralContainers:
		return s.EphemeralContainerStatuses
	default:
		return s.ContainerStatuses
	}
}

// containerStatuses returns the status of each container of a group.
func containerStatuses(in *Input, g group) []v1.ContainerStatus {
	containers := g.containers(in.Pod)
	if len(containers) == 0 {
		return nil
	}
	statuses := make([]v1.ContainerStatus, 0, len(containers))
	for i := range containers {
		c := containerInput{
			Input: in, spec: &containers[i], group: g,
			old:  findStatus(g.previous(&in.Previous), containers[i].Name),
			runs: lastRuns(in.Observed, containers[i].Name),
		}
		statuses = append(statuses, c.status())
	}
	if g != initContainers {
		slices.SortFunc(statuses, func(a, b v1.ContainerStatus) int { return strings.Compare(a.Name, b.Name) })
	}
	return statuses
}

// lastRuns returns the two newest runs of a container, newest first.
func lastRuns(o *observed.Status, name string) []*observed.ContainerStatus {
	if o == nil {
		return nil
	}
	var found []*observed.ContainerStatus
	for i := range o.Containers {
		if o.Containers[i].Name == name && len(found) < 2 {
			found = append(found, &o.Containers[i])
		}
	}
	return found
}

// A containerInput contains everything from which one container's status is computed.
type containerInput struct {
	*Input
	spec  *v1.Container
	group group
	old   *v1.ContainerStatus         // the previous status; nil if none
	runs  []*observed.ContainerStatus // the container's runs, newest first; at most two
}

func (c *containerInput) status() v1.ContainerStatus {
	var s v1.ContainerStatus
	switch {
	case len(c.runs) == 0:
		s = c.withoutRuntime()
	case c.mayBeReplaced():
		s = *c.old.DeepCopy()
		s.Ready = false
		return s
	default:
		s = c.fromRuntime()
	}
	c.setWait(&s)
	c.setReady(&s)
	return s
}

// mayBeReplaced reports whether the container's exit looks final, although the busy worker may have
// stopped it to start it again: for a new image, a failed probe, a resize or a new sandbox. Such an
// exit must not be published yet, because the API would reject every status after the restart.
func (c *containerInput) mayBeReplaced() bool {
	run := c.runs[0]
	if !c.Interim || c.group != regularContainers || c.Pod.DeletionTimestamp != nil {
		return false
	}
	justExited := run.State == observed.Exited && c.old != nil && c.old.State.Running != nil
	if !justExited || podutil.ContainerShouldRestart(*c.spec, c.Pod.Spec, run.ExitCode) {
		return false
	}
	return run.Hash != criconfig.Hash(c.spec) || podutil.IsContainerRestartable(c.Pod.Spec, *c.spec)
}

// fromRuntime returns the status of a container that exists in the runtime.
func (c *containerInput) fromRuntime() v1.ContainerStatus {
	run := c.runs[0]
	s := v1.ContainerStatus{
		Name:               c.spec.Name,
		RestartCount:       run.RestartCount,
		Image:              run.Image,
		ImageID:            run.ImageID,
		ContainerID:        c.Runtime + "://" + run.ID,
		State:              c.state(run),
		AllocatedResources: c.spec.Resources.Requests,
		Resources:          c.spec.Resources.DeepCopy(),
		VolumeMounts:       volumeMounts(c.spec, run.Mounts),
		StopSignal:         stopSignal(c, run),
		User:               user(run),
	}
	if c.old != nil {
		// The upstream kubelet can number a run from zero again, and keeps the higher count only in the API.
		s.RestartCount = max(s.RestartCount, c.old.RestartCount)
	}
	sameRun := c.old != nil && c.old.ContainerID == s.ContainerID
	if c.Progress != nil && sameRun && c.old.Resources != nil {
		s.Resources = c.old.Resources.DeepCopy() // unchanged until the resize completes
	}

	switch {
	case c.resumes():
		s.State = c.creating()
		s.LastTerminationState = c.lastState(run)
	case len(c.runs) > 1:
		s.LastTerminationState = c.lastState(c.runs[1])
	case c.old == nil:
	case c.old.ContainerID != s.ContainerID && c.old.State.Terminated != nil:
		s.LastTerminationState = c.old.State // the previous run was removed from the runtime
	default:
		s.LastTerminationState = c.old.LastTerminationState
	}

	if run.State == observed.Unknown && c.old != nil && c.old.State.Running != nil {
		// The container was running and no longer is. Reporting it as waiting would make a run-once
		// pod run twice.
		s.State = lostState(lostWhenTerminated)
		s.RestartCount = c.old.RestartCount + 1
	}
	return s
}

// resumes reports whether the node has interrupted the container's newest run and will start it again, whatever
// its restart policy. Such a container is waiting. The API does not let it leave the state terminated, so an
// exit that was published as the pod's end stays final.
func (c *containerInput) resumes() bool {
	run := c.runs[0]
	if !run.Interrupted || c.group == ephemeralContainers {
		return false
	}
	podEnds := c.Ended || c.KillReason != nil || c.Pod.DeletionTimestamp != nil || terminal(&c.Previous)
	published := c.old != nil && c.old.ContainerID == c.Runtime+"://"+run.ID && c.old.State.Terminated != nil
	return !podEnds && !published
}

// creating returns the state of a container that is about to start.
func (c *containerInput) creating() v1.ContainerState {
	waitReason := reason.ContainerCreating
	if len(c.Pod.Spec.InitContainers) > 0 {
		waitReason = reason.PodInitializing
	}
	return v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: waitReason}}
}

// lastState returns the state of a run that another follows.
func (c *containerInput) lastState(run *observed.ContainerStatus) v1.ContainerState {
	state := c.state(run)
	if run.Interrupted {
		state.Terminated.Reason = reason.Interrupted
	}
	return state
}

func (c *containerInput) state(run *observed.ContainerStatus) v1.ContainerState {
	switch run.State {
	case observed.Running:
		return v1.ContainerState{Running: &v1.ContainerStateRunning{StartedAt: metav1.NewTime(run.StartedAt)}}
	case observed.Exited:
		return v1.ContainerState{Terminated: &v1.ContainerStateTerminated{
			ExitCode:    run.ExitCode,
			Reason:      run.Reason,
			Message:     run.Message,
			StartedAt:   metav1.NewTime(run.StartedAt),
			FinishedAt:  metav1.NewTime(run.FinishedAt),
			ContainerID: c.Runtime + "://" + run.ID,
		}}
	default:
		return v1.ContainerState{Waiting: &v1.ContainerStateWaiting{}}
	}
}

// withoutRuntime returns the status of a container that does not exist in the runtime, either not
// yet or no longer.
func (c *containerInput) withoutRuntime() v1.ContainerStatus {
	hasRun := c.old != nil && c.old.State.Waiting == nil
	if hasRun && c.group != ephemeralContainers && restartsAll(c.Input) {
		return c.reset()
	}
	if c.old != nil && c.old.State.Terminated != nil {
		return *c.old.DeepCopy()
	}

	s := v1.ContainerStatus{
		Name: c.spec.Name, Image: c.spec.Image,
		State:        c.creating(),
		VolumeMounts: volumeMounts(c.spec, nil),
	}
	if c.old != nil {
		s.RestartCount = c.old.RestartCount
		s.LastTerminationState = *c.old.LastTerminationState.DeepCopy()
	}

	runsOnce := c.group == initContainers && !podutil.IsRestartableInitContainer(c.spec)
	wasRunning := c.old != nil && c.old.State.Running != nil
	switch {
	case runsOnce && regularCreated(c.Input):
		s.State = v1.ContainerState{Terminated: &v1.ContainerStateTerminated{Reason: reason.Completed, Message: lostInit}}
	case wasRunning && s.LastTerminationState.Terminated == nil:
		s.LastTerminationState = lostState(lostWhileDeleted)
		if c.Pod.DeletionTimestamp == nil {
			s.RestartCount++ // it will be restarted
		}
	}
	return s
}

// regularCreated reports whether the runtime has any regular container of the pod, which implies
// that the init containers have completed.
func regularCreated(in *Input) bool {
	return in.Observed != nil && slices.ContainsFunc(in.Observed.Containers, func(c observed.ContainerStatus) bool {
		return c.State != observed.Unknown && isRegular(in.Pod, c.Name)
	})
}

// lostState returns the state of a container that has disappeared from the runtime, so that its exit
// is unknown.
func lostState(message string) v1.ContainerState {
	return v1.ContainerState{Terminated: &v1.ContainerStateTerminated{
		Reason: reason.ContainerStatusUnknown, Message: message, ExitCode: lostExitCode,
	}}
}

// setWait sets the waiting reason of a container that should be running and is not.
func (c *containerInput) setWait(s *v1.ContainerStatus) {
	wait, ok := c.Waits[c.spec.Name]
	if !ok || !c.shouldStart() {
		return
	}
	if exit := s.State.Terminated; exit != nil {
		if c.group == initContainers && !podutil.ContainerShouldRestart(*c.spec, c.Pod.Spec, exit.ExitCode) {
			return // the API would reject the status; see waitsWithInitFailure
		}
		s.LastTerminationState = s.State
	}
	s.State = v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: wait.Reason, Message: wait.Message}}
}

// shouldStart reports whether the container will be started, now or later.
func (c *containerInput) shouldStart() bool {
	if c.Pod.DeletionTimestamp != nil || c.Ended {
		return false
	}
	if len(c.runs) == 0 || c.resumes() {
		return true
	}
	run := c.runs[0]
	switch run.State {
	case observed.Running:
		return false
	case observed.Exited:
		isPlainInit := c.group == initContainers && !podutil.IsRestartableInitContainer(c.spec)
		if isPlainInit && run.ExitCode == 0 && c.inNewestSandbox(run) && !c.initRanOutOfMemory(c.spec.Name) {
			return false // it has completed, and runs again only in the next sandbox
		}
		return podutil.ContainerShouldRestart(*c.spec, c.Pod.Spec, run.ExitCode)
	default:
		return true
	}
}

// setReady sets Started and Ready. An init container is ready once it has succeeded; other
// containers when they are running and their probes succeed. Before the first probe result a
// container retains its previously reported state, so that a kubelet restart does not make pods
// unready.
func (c *containerInput) setReady(s *v1.ContainerStatus) {
	if c.group == initContainers && !podutil.IsRestartableInitContainer(c.spec) {
		s.Ready = c.initSucceeded(c.spec.Name, s.State.Terminated)
		s.Started = new(s.State.Running != nil)
		return
	}
	if s.State.Running == nil {
		s.Started = new(false)
		s.Ready = false
		return
	}

	sameRun := c.old != nil && c.old.ContainerID == s.ContainerID
	id := c.runs[0].ID
	started := c.spec.StartupProbe == nil || c.Probes == nil
	if !started {
		healthy, known := c.Probes.Startup(id)
		started = healthy
		if !known {
			started = sameRun && c.old.Started != nil && *c.old.Started
		}
	}

	ready := started && c.group != ephemeralContainers
	if ready && c.spec.ReadinessProbe != nil && c.Probes != nil {
		healthy, known := c.Probes.Readiness(id)
		ready = healthy
		if !known {
			ready = sameRun && c.old.Ready
		}
	}
	s.Started = &started
	s.Ready = ready
}

// volumeMounts returns the read-only and recursive read-only status of each mount. Once the
// container exists, the recursive status comes from actual, the mounts reported by the runtime.
func volumeMounts(spec *v1.Container, actual []*runtimeapi.Mount) []v1.VolumeMountStatus {
	var mounts []v1.VolumeMountStatus
	for _, m := range spec.VolumeMounts {
		s := v1.VolumeMountStatus{Name: m.Name, MountPath: m.MountPath, ReadOnly: m.ReadOnly}
		if m.ReadOnly {
			mode := v1.RecursiveReadOnlyDisabled
			isRecursive := func(got *runtimeapi.Mount) bool {
				return got.GetContainerPath() == m.MountPath && got.GetRecursiveReadOnly()
			}
			if m.RecursiveReadOnly != nil && (*m.RecursiveReadOnly == v1.RecursiveReadOnlyEnabled || slices.ContainsFunc(actual, isRecursive)) {
				mode = v1.RecursiveReadOnlyEnabled // with Enabled, the container would otherwise not have started
			}
			s.RecursiveReadOnly = &mode
		}
		mounts = append(mounts, s)
	}
	return mounts
}

// stopSignal returns the container's stop signal if the spec sets one. API servers that lack the
// field drop it from spec and status alike, so reporting it unconditionally would patch forever.
func stopSignal(c *containerInput, run *observed.ContainerStatus) *v1.Signal {
	if c.spec.Lifecycle == nil || c.spec.Lifecycle.StopSignal == nil || staticpod.IsStatic(c.Pod) {
		return nil
	}
	return criconfig.SignalName(run.StopSignal)
}

func user(run *observed.ContainerStatus) *v1.ContainerUser {
	linux := run.User.GetLinux()
	if linux == nil {
		return nil
	}
	return &v1.ContainerUser{Linux: &v1.LinuxContainerUser{
		UID: linux.GetUid(), GID: linux.GetGid(), SupplementalGroups: linux.GetSupplementalGroups(),
	}}
}
