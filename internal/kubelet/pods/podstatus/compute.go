package podstatus

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// prober returns probe results by container ID, without scheme. known is false before the first
// result.
type prober interface {
	Startup(containerID string) (healthy, known bool)
	Readiness(containerID string) (healthy, known bool)
}

// An Input contains everything from which a pod's status is computed.
type Input struct {
	Pod        *v1.Pod
	Observed   *observed.Status       // nil if nothing is known to run
	Waits      map[string]reason.Wait // by container name: why the container is not running
	Previous   v1.PodStatus           // the last computed status, or else the API's
	Pending    *allocation.Pending    // a pending resize; nil if none
	Progress   *allocation.Progress   // a resize in progress; nil if none
	Others     []v1.PodCondition      // the API's conditions; those not owned by the kubelet are preserved
	Ended      bool                   // nothing is running or will run again
	Interim    bool                   // the worker is changing the pod, so the phase may only become Running
	KillReason *KillReason            // why the node kills the pod; nil if it does not
	Probes     prober                 // nil: a running container counts as started and ready
	HostIPs    []string               // the node's addresses, primary first
	Runtime    string                 // the scheme of container IDs, such as "containerd"
	Now        time.Time
}

// Copied from the upstream kubelet.
const (
	deadlineReason  = reason.DeadlineExceeded
	deadlineMessage = "Pod was active on the node longer than the specified deadline"
)

// Compute returns a pod's status as the upstream kubelet would report it: phase, conditions in
// upstream's order, container statuses (init containers in spec order, others by name) and
// addresses. It does not modify its input.
func Compute(in Input) v1.PodStatus {
	pod := in.Pod
	s := v1.PodStatus{
		QOSClass:           qosClass(pod),
		ObservedGeneration: pod.Generation,
		StartTime:          startTime(&in),

		// The control plane sets these. Readers of the local status need them to find the pod's claims.
		ResourceClaimStatuses:       pod.Status.ResourceClaimStatuses,
		ExtendedResourceClaimStatus: pod.Status.ExtendedResourceClaimStatus,
	}

	setAddresses(&s, &in)
	s.InitContainerStatuses = containerStatuses(&in, initContainers)
	in.Waits = waitsWithInitFailure(&in, s.InitContainerStatuses)
	s.ContainerStatuses = containerStatuses(&in, regularContainers)
	s.EphemeralContainerStatuses = containerStatuses(&in, ephemeralContainers)

	setPhase(&s, &in)
	setResources(&s, &in)
	forConditions := s
	if in.KillReason != nil && in.Observed.Running() {
		forConditions.Phase = phase(&s, &in) // the pod stays ready until it has stopped
	}
	s.Conditions = conditions(&forConditions, &in)
	normalize(&s)
	return s
}

func qosClass(pod *v1.Pod) v1.PodQOSClass { return cmp.Or(pod.Status.QOSClass, qos.GetPodQOS(pod)) }

// startTime returns when this node first saw the pod, which never changes. For a static pod started
// by a previous kubelet process, only the sandboxes record that time.
func startTime(in *Input) *metav1.Time {
	if t := in.Previous.StartTime; !t.IsZero() {
		return t.DeepCopy()
	}
	first := in.Now
	if in.Observed != nil {
		for _, s := range in.Observed.Sandboxes {
			if at := time.Unix(0, s.GetCreatedAt()); s.GetCreatedAt() > 0 && at.Before(first) {
				first = at
			}
		}
	}
	return &metav1.Time{Time: first}
}

// setPhase sets the phase with its reason and message. A pod never leaves Succeeded or Failed.
func setPhase(s *v1.PodStatus, in *Input) {
	s.Phase = phase(s, in)
	if !terminal(s) {
		if at, ok := deadline(in.Pod, s.StartTime); ok && !in.Now.Before(at) {
			s.Phase = v1.PodFailed
			s.Reason = deadlineReason
			s.Message = deadlineMessage
		}
	}

	in.KillReason.apply(s)
	if s.Phase == v1.PodPending && lostSandbox(in) {
		s.Phase = v1.PodFailed
		s.Reason = reason.SandboxLost
		s.Message = sandboxLostMessage
	}
	if in.Interim && s.Phase != v1.PodRunning {
		s.Phase = in.Previous.Phase
		s.Reason = in.Previous.Reason
		s.Message = in.Previous.Message
	}

	for _, last := range []*v1.PodStatus{&in.Previous, &in.Pod.Status} {
		if terminal(last) {
			s.Phase = last.Phase
			s.Reason = last.Reason
			s.Message = last.Message
			return
		}
	}

	if s.Phase == in.Previous.Phase && s.Reason == "" {
		s.Reason = cmp.Or(in.Previous.Reason, in.Pod.Status.Reason)
		s.Message = cmp.Or(in.Previous.Message, in.Pod.Status.Message)
	}
}

const sandboxLostMessage = "The pod's sandbox stopped before all of its containers had started, and its restart policy forbids running the others again"

// lostSandbox reports whether a pod's sandbox has stopped and will not be replaced. A new sandbox
// would repeat the containers that have run, which their restart policy forbids.
func lostSandbox(in *Input) bool {
	o := in.Observed
	if o == nil || len(o.Sandboxes) == 0 || len(o.Containers) == 0 {
		return false // the pod has not run yet
	}
	if o.Running() || o.Interrupted || in.Ended {
		return false
	}
	return !slices.ContainsFunc(in.Pod.Spec.Containers, func(c v1.Container) bool { return podutil.IsContainerRestartable(in.Pod.Spec, c) })
}

// deadline returns when a pod's activeDeadlineSeconds expire.
func deadline(pod *v1.Pod, start *metav1.Time) (time.Time, bool) {
	if pod.Spec.ActiveDeadlineSeconds == nil || start.IsZero() {
		return time.Time{}, false
	}
	return start.Add(time.Duration(*pod.Spec.ActiveDeadlineSeconds) * time.Second), true
}

// phase derives the phase from the containers alone.
func phase(s *v1.PodStatus, in *Input) v1.PodPhase {
	t := tally{}
	for i := range in.Pod.Spec.InitContainers {
		c := &in.Pod.Spec.InitContainers[i]
		state := findStatus(s.InitContainerStatuses, c.Name)
		if podutil.IsRestartableInitContainer(c) {
			t.addSidecar(state)
		} else {
			t.addInit(state, c, in)
		}
	}

	for i := range in.Pod.Spec.Containers {
		c := &in.Pod.Spec.Containers[i]
		t.addRegular(findStatus(s.ContainerStatuses, c.Name), c, in)
	}

	initializing := t.initPending || (t.sidecarPending && !regularStarted(in))
	endedForGood := in.Ended && !staticpod.IsStatic(in.Pod) // a static pod may be started again
	switch {
	case t.initFailed:
		return v1.PodFailed
	case initializing, t.waiting > 0, t.unknown > 0:
		return v1.PodPending
	case t.running > 0:
		return v1.PodRunning
	case t.stopped == 0:
		return v1.PodPending
	case endedForGood, t.stopped == t.permanent:
		if t.stopped == t.succeeded {
			return v1.PodSucceeded
		}
		return v1.PodFailed
	default:
		return v1.PodRunning // a container is about to restart
	}
}

// A tally counts containers for the phase.
type tally struct {
	initFailed     bool // an init container has failed and will not restart
	initPending    bool // an init container has not succeeded yet
	sidecarPending bool // a sidecar has not started yet

	unknown, waiting, running, stopped int
	permanent                          int // stopped and will not restart
	succeeded                          int // has done its work
}

func (t *tally) addInit(cs *v1.ContainerStatus, c *v1.Container, in *Input) {
	ended := lastTermination(cs)
	switch {
	case cs == nil || cs.State.Running != nil || ended == nil:
		t.initPending = true
	case !in.initSucceeded(c.Name, ended) && !willRestart(ended, c, &in.Pod.Spec):
		t.initFailed = true
	}
}

func (t *tally) addSidecar(cs *v1.ContainerStatus) {
	switch {
	case cs == nil:
		t.unknown++
	case cs.State.Running != nil:
		t.running++
		if cs.Started == nil || !*cs.Started {
			t.sidecarPending = true
		}
	case lastTermination(cs) != nil: // an exited sidecar does not count
	case cs.State.Waiting != nil:
		t.waiting++
		t.sidecarPending = true
	default:
		t.unknown++
		t.sidecarPending = true
	}
}

func (t *tally) addRegular(cs *v1.ContainerStatus, c *v1.Container, in *Input) {
	if cs == nil {
		t.unknown++
		return
	}
	ended := lastTermination(cs)
	switch {
	case cs.State.Running != nil:
		t.running++
	case ended != nil:
		t.stopped++
		if !willRestart(ended, c, &in.Pod.Spec) {
			t.permanent++
		}
		if in.succeeded(c.Name, cs.State.Terminated) {
			t.succeeded++
		}
	case cs.State.Waiting != nil:
		t.waiting++
	default:
		t.unknown++
	}
}

// succeeded reports whether a container's last run, whose end may be nil, has exited with 0 of its own accord.
func (in *Input) succeeded(container string, ended *v1.ContainerStateTerminated) bool {
	run := in.Observed.Container(container)
	return ended != nil && ended.ExitCode == 0 && (run == nil || !run.Interrupted)
}

// willRestart reports whether an exited container will be restarted: by its own policy, because another
// container restarts the whole pod, or because the node has interrupted it.
func willRestart(ended *v1.ContainerStateTerminated, c *v1.Container, spec *v1.PodSpec) bool {
	if ended.Reason == reason.RestartingAllContainers || ended.Reason == reason.Interrupted {
		return true
	}
	return podutil.ContainerShouldRestart(*c, *spec, ended.ExitCode)
}

// lastTermination returns how a container that is not running terminated, or nil if it never ran.
func lastTermination(cs *v1.ContainerStatus) *v1.ContainerStateTerminated {
	switch {
	case cs == nil || cs.State.Running != nil:
		return nil
	case cs.State.Terminated != nil:
		return cs.State.Terminated
	default:
		return cs.LastTerminationState.Terminated
	}
}

func findStatus(statuses []v1.ContainerStatus, name string) *v1.ContainerStatus {
	i := slices.IndexFunc(statuses, func(s v1.ContainerStatus) bool { return s.Name == name })
	if i < 0 {
		return nil
	}
	return &statuses[i]
}

// regularStarted reports whether a regular container was created in the newest sandbox, which
// implies that the pod was initialized in it.
func regularStarted(in *Input) bool {
	return in.Observed != nil && slices.ContainsFunc(in.Observed.Containers, func(c observed.ContainerStatus) bool {
		return in.inNewestSandbox(&c) && isRegular(in.Pod, c.Name)
	})
}

// inNewestSandbox reports whether a run, which may be nil, belongs to the pod's newest sandbox.
func (in *Input) inNewestSandbox(run *observed.ContainerStatus) bool {
	return run != nil && len(in.Observed.Sandboxes) > 0 && run.SandboxID == in.Observed.Sandboxes[0].GetId()
}

func isRegular(pod *v1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool { return c.Name == name })
}

// setAddresses sets the host and pod IPs. A hostNetwork pod has the node's
// addresses. A terminated pod retains its addresses after its sandbox is removed.
func setAddresses(s *v1.PodStatus, in *Input) {
	for _, ip := range in.HostIPs[:min(len(in.HostIPs), 2)] {
		s.HostIPs = append(s.HostIPs, v1.HostIP{IP: ip})
	}
	if len(s.HostIPs) > 0 {
		s.HostIP = s.HostIPs[0].IP
	}

	ips := in.Observed.PodIPs(s.HostIP)
	if in.Pod.Spec.HostNetwork && len(ips) == 0 {
		ips = (&observed.Status{IPs: in.HostIPs}).PodIPs(s.HostIP)
	}
	for _, ip := range ips {
		s.PodIPs = append(s.PodIPs, v1.PodIP{IP: ip})
	}

	if len(s.PodIPs) == 0 && in.Ended {
		s.PodIPs = slices.Clone(in.Previous.PodIPs)
	}
	if len(s.PodIPs) > 0 {
		s.PodIP = s.PodIPs[0].IP
	}
}

// maxMessage is the limit in bytes on all termination messages of one pod, as upstream.
const maxMessage = 12 * 1024

// normalize truncates times to seconds, the API's precision, and termination messages to their
// share of maxMessage.
func normalize(s *v1.PodStatus) {
	if s.StartTime != nil {
		*s.StartTime = s.StartTime.Rfc3339Copy()
	}
	for i := range s.Conditions {
		c := &s.Conditions[i]
		c.LastTransitionTime = c.LastTransitionTime.Rfc3339Copy()
		c.LastProbeTime = c.LastProbeTime.Rfc3339Copy()
	}
	all := [][]v1.ContainerStatus{s.InitContainerStatuses, s.ContainerStatuses, s.EphemeralContainerStatuses}
	n := 0
	for _, statuses := range all {
		n += len(statuses)
	}
	for _, statuses := range all {
		for i := range statuses {
			normalizeState(&statuses[i].State, maxMessage/n)
			normalizeState(&statuses[i].LastTerminationState, maxMessage/n)
		}
	}
}

func normalizeState(s *v1.ContainerState, limit int) {
	if r := s.Running; r != nil {
		s.Running = &v1.ContainerStateRunning{StartedAt: r.StartedAt.Rfc3339Copy()}
	}
	if t := s.Terminated; t != nil {
		c := *t
		c.StartedAt = t.StartedAt.Rfc3339Copy()
		c.FinishedAt = t.FinishedAt.Rfc3339Copy()
		c.Message = c.Message[:min(len(c.Message), limit)]
		s.Terminated = &c
	}
}
