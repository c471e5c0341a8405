package podstatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// Condition reasons, copied from upstream.
const (
	unknownContainerStatuses = "UnknownContainerStatuses"
	podCompleted             = "PodCompleted"
	podFailed                = "PodFailed"
	containersNotReady       = "ContainersNotReady"
	containersNotInitialized = "ContainersNotInitialized"
	readinessGatesNotReady   = "ReadinessGatesNotReady"
	podSandboxNotReady       = "PodSandboxNotReady"
)

// kubeletConditions are the conditions that only the kubelet writes, in upstream's order.
var kubeletConditions = []v1.PodConditionType{
	v1.PodReadyToStartContainers, v1.PodInitialized, v1.PodReady, v1.ContainersReady, v1.PodScheduled,
	v1.AllContainersRestarting, v1.PodResizePending, v1.PodResizeInProgress,
}

// conditions returns the conditions of other components unchanged, followed by the kubelet's.
func conditions(s *v1.PodStatus, in *Input) []v1.PodCondition {
	var all []v1.PodCondition
	for _, c := range in.Others {
		if !slices.Contains(kubeletConditions, c.Type) {
			all = append(all, c)
		}
	}

	containers := containersReady(s, in)
	own := []v1.PodCondition{
		readyToStart(in), initialized(s, in), ready(in, containers, all), containers,
		{Type: v1.PodScheduled, Status: v1.ConditionTrue},
	}
	own = append(own, restartingConditions(s, in)...)
	own = append(own, resizeConditions(s, in)...)
	if in.KillReason != nil && in.KillReason.Disrupted {
		all = slices.DeleteFunc(all, func(c v1.PodCondition) bool { return c.Type == v1.DisruptionTarget })
		own = append(own, in.KillReason.condition())
	}

	for i := range own {
		c := &own[i]
		c.ObservedGeneration = cmp.Or(c.ObservedGeneration, in.Pod.Generation)
		c.LastTransitionTime = metav1.NewTime(in.Now)
		if _, old := podutil.GetPodCondition(&in.Previous, c.Type); old != nil && old.Status == c.Status {
			c.LastTransitionTime = old.LastTransitionTime
		}
	}
	return append(all, own...)
}

// resizeConditions returns the conditions for a pending resize and one in progress. A terminal pod has
// neither.
func resizeConditions(s *v1.PodStatus, in *Input) []v1.PodCondition {
	if terminal(s) {
		return nil
	}
	var result []v1.PodCondition
	if p := in.Pending; p != nil {
		result = append(result, v1.PodCondition{
			Type: v1.PodResizePending, Status: v1.ConditionTrue, Reason: p.Reason, Message: p.Message, ObservedGeneration: p.Generation,
		})
	}
	if p := in.Progress; p != nil {
		c := v1.PodCondition{Type: v1.PodResizeInProgress, Status: v1.ConditionTrue, ObservedGeneration: p.Generation}
		if p.Error != "" {
			c.Reason = v1.PodReasonError
			c.Message = p.Error
		}
		result = append(result, c)
	}
	return result
}

// readyToStart returns the PodReadyToStartContainers condition.
func readyToStart(in *Input) v1.PodCondition {
	if message := sandboxProblem(in.Pod, in.Observed); message != "" {
		return v1.PodCondition{
			Type: v1.PodReadyToStartContainers, Status: v1.ConditionFalse,
			Reason: podSandboxNotReady, Message: message,
		}
	}
	return v1.PodCondition{Type: v1.PodReadyToStartContainers, Status: v1.ConditionTrue}
}

// sandboxProblem returns upstream's message for why a pod needs a new sandbox, or "".
func sandboxProblem(pod *v1.Pod, o *observed.Status) string {
	if o == nil || len(o.Sandboxes) == 0 {
		return "no pod sandbox exists"
	}
	ready := 0
	for _, s := range o.Sandboxes {
		if s.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			ready++
		}
	}
	newest := o.Sandboxes[0]
	onHost := newest.GetLinux().GetNamespaces().GetOptions().GetNetwork() == runtimeapi.NamespaceMode_NODE
	switch {
	case ready > 1:
		return "multiple pod sandboxes are ready and need to be reconciled"
	case newest.GetState() != runtimeapi.PodSandboxState_SANDBOX_READY:
		return "pod sandbox is not ready"
	case onHost != pod.Spec.HostNetwork:
		return "network namespace mode changed and sandbox needs to be recreated"
	case !pod.Spec.HostNetwork && newest.GetNetwork() != nil && newest.GetNetwork().GetIp() == "":
		return "pod sandbox has no IP address"
	}
	return ""
}

// initialized returns the Initialized condition. It stays true once all init containers have
// completed, even if a sidecar restarts or they run again.
func initialized(s *v1.PodStatus, in *Input) v1.PodCondition {
	yes := v1.PodCondition{Type: v1.PodInitialized, Status: v1.ConditionTrue}
	no := v1.PodCondition{Type: v1.PodInitialized, Status: v1.ConditionFalse, Reason: containersNotInitialized}
	var unknown, incomplete []string
	for i := range in.Pod.Spec.InitContainers {
		c := &in.Pod.Spec.InitContainers[i]
		cs := findStatus(s.InitContainerStatuses, c.Name)
		if cs == nil {
			unknown = append(unknown, c.Name)
			continue
		}
		// An init container is ready once it has succeeded. A sidecar only has to start.
		complete := cs.Ready
		if podutil.IsRestartableInitContainer(c) {
			complete = cs.Started != nil && *cs.Started
		}
		if !complete {
			incomplete = append(incomplete, c.Name)
		}
	}

	if s.Phase == v1.PodSucceeded && len(unknown) == 0 {
		yes.Reason = podCompleted
		return yes
	}
	for _, cs := range s.ContainerStatuses {
		if cs.State.Running != nil || cs.State.Terminated != nil {
			return yes // a regular container has run, so the init containers had completed
		}
	}

	if isTrue(&in.Previous, v1.PodInitialized) {
		return yes
	}
	no.Message = containersMessage(unknown, "incomplete", incomplete)
	if no.Message != "" {
		return no
	}
	return yes
}

// containersReady returns the ContainersReady condition, which covers sidecars and regular
// containers.
func containersReady(s *v1.PodStatus, in *Input) v1.PodCondition {
	c := v1.PodCondition{Type: v1.ContainersReady, Status: v1.ConditionFalse}
	if s.ContainerStatuses == nil {
		c.Reason = unknownContainerStatuses
		return c
	}

	var unknown, unready []string
	check := func(statuses []v1.ContainerStatus, name string) {
		switch cs := findStatus(statuses, name); {
		case cs == nil:
			unknown = append(unknown, name)
		case !cs.Ready:
			unready = append(unready, name)
		}
	}

	for i := range in.Pod.Spec.InitContainers {
		if ic := &in.Pod.Spec.InitContainers[i]; podutil.IsRestartableInitContainer(ic) {
			check(s.InitContainerStatuses, ic.Name)
		}
	}

	for i := range in.Pod.Spec.Containers {
		check(s.ContainerStatuses, in.Pod.Spec.Containers[i].Name)
	}
	switch {
	case s.Phase == v1.PodSucceeded && len(unknown) == 0:
		c.Reason = podCompleted
	case s.Phase == v1.PodFailed:
		c.Reason = podFailed
	case len(unknown)+len(unready) > 0:
		c.Reason = containersNotReady
		c.Message = containersMessage(unknown, "unready", unready)
	default:
		c.Status = v1.ConditionTrue
	}
	return c
}

// ready returns the Ready condition: ContainersReady and all readiness gates.
func ready(in *Input, containers v1.PodCondition, others []v1.PodCondition) v1.PodCondition {
	c := containers
	c.Type = v1.PodReady
	if c.Status != v1.ConditionTrue {
		return c
	}
	var messages []string
	for _, gate := range in.Pod.Spec.ReadinessGates {
		switch _, have := podutil.GetPodConditionFromList(others, gate.ConditionType); {
		case have == nil:
			messages = append(messages, fmt.Sprintf("corresponding condition of pod readiness gate %q does not exist.", gate.ConditionType))
		case have.Status != v1.ConditionTrue:
			messages = append(messages, fmt.Sprintf("the status of pod readiness gate %q is not \"True\", but %v", gate.ConditionType, have.Status))
		}
	}
	if len(messages) > 0 {
		c.Status = v1.ConditionFalse
		c.Reason = readinessGatesNotReady
		c.Message = strings.Join(messages, ", ")
	}
	return c
}

// containersMessage returns a condition's message that names two lists of containers: those whose
// status is unknown, and the others, which are in the given state. It is empty if both lists are.
func containersMessage(unknown []string, state string, others []string) string {
	var parts []string
	if len(unknown) > 0 {
		parts = append(parts, fmt.Sprintf("containers with unknown status: %s", unknown))
	}
	if len(others) > 0 {
		parts = append(parts, fmt.Sprintf("containers with %s status: %s", state, others))
	}
	return strings.Join(parts, ", ")
}
