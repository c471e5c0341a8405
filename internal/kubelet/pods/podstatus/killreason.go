package podstatus

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// A KillReason is why the node kills a pod, such as an eviction or a preemption.
type KillReason struct {
	Reason, Message string // for the pod's status, whose phase becomes Failed
	Disrupted       bool   // also set DisruptionTarget: the node, not the pod, is the cause
}

func (e *KillReason) condition() v1.PodCondition {
	message := e.Message
	if e.Reason == reason.Preempting { // upstream uses a different message for the condition
		message = "Pod was preempted by Kubelet to accommodate a critical pod."
	}
	return v1.PodCondition{
		Type: v1.DisruptionTarget, Status: v1.ConditionTrue,
		Reason: v1.PodReasonTerminationByKubelet, Message: message,
	}
}

// apply fails the pod with e's reason, unless its deadline has passed. The exit codes do not matter: many
// programs exit with 0 on SIGTERM, and their Job would count as complete although its work was cut short.
func (e *KillReason) apply(s *v1.PodStatus) {
	if e == nil || s.Reason != "" {
		return
	}
	s.Phase = v1.PodFailed
	s.Reason = e.Reason
	s.Message = e.Message
}

// SetKillReason makes a pod Failed for a reason that its containers do not show.
//
// Call it before asking the worker to kill the pod. The phase is sent once the pod has stopped. If
// disrupted is true, the DisruptionTarget condition is sent with it. A pod that is already terminal is
// unchanged, and the first reason wins.
func (m *Manager) SetKillReason(uid types.UID, reason, message string, disrupted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.entryLocked(uid); e.killReason == nil || e.finished {
		e.killReason = &KillReason{Reason: reason, Message: message, Disrupted: disrupted}
	}
}

// withDisruption copies the kubelet's DisruptionTarget condition from status into conditions if
// report is true. A condition set by another component is preserved unless the kubelet's replaces
// it.
func withDisruption(conditions []v1.PodCondition, status *v1.PodStatus, report bool) []v1.PodCondition {
	i := slices.IndexFunc(status.Conditions, isOwnDisruption)
	switch {
	case i >= 0 && report:
		conditions = slices.DeleteFunc(conditions, func(c v1.PodCondition) bool { return c.Type == v1.DisruptionTarget })
		return append(conditions, status.Conditions[i])
	case !terminal(status):
		return slices.DeleteFunc(conditions, isOwnDisruption) // left by an earlier instance of a static pod
	}
	return conditions
}

func isOwnDisruption(c v1.PodCondition) bool {
	return c.Type == v1.DisruptionTarget && c.Reason == v1.PodReasonTerminationByKubelet
}

// rejectedText is upstream's prefix for the message of a rejected pod.
const rejectedText = "Pod was rejected: "

// isRejection reports whether a pod is Failed because its node rejected it.
func isRejection(s *v1.PodStatus) bool {
	return s.Phase == v1.PodFailed && strings.HasPrefix(s.Message, rejectedText)
}
