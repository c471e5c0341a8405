// Package podadmit decides whether a node admits a pod.
//
// It checks that this version supports every field that the pod sets, so that none is silently
// ignored; that the pod belongs on this node; and that the pod fits next to the existing pods.
// Reasons and messages match the upstream kubelet's where it has them.
//
// [Admit], [AdmitOrPreempt] and the other checks are pure functions and safe for concurrent use.
package podadmit

import (
	"fmt"
	"reflect"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A Rejection is why a pod is not admitted, as shown in the pod's status.
type Rejection struct {
	Reason  string
	Message string
}

// A Node describes the node to which pods are admitted.
type Node struct {
	// Node is the registered Node object, with its labels, taints and allocatable resources. It is
	// nil before registration; the checks that need it are then skipped.
	Node *v1.Node
	// AppArmor is whether the host's kernel enforces AppArmor profiles.
	AppArmor bool
	// Pressure lists which of MemoryPressure, DiskPressure and PIDPressure currently apply,
	// regardless of the conditions in Node.
	Pressure []v1.NodeConditionType
	// UnsafeSysctls lists the sysctls that pods may set in addition to the safe ones. A trailing *
	// matches any suffix.
	UnsafeSysctls []string
}

// Admit returns why the node rejects pod, or nil. others are the pods that use resources on the
// node, excluding pod itself and terminated pods.
func Admit(n Node, pod *v1.Pod, others []*v1.Pod) *Rejection {
	for _, reject := range checks(n, resources) {
		if r := reject(n, pod, others); r != nil {
			return r
		}
	}
	return nil
}

// checks returns the admission checks in order. fit is the resource check; nil skips it.
func checks(n Node, fit admitFunc) []admitFunc {
	checks := []admitFunc{identity, supported, pressure, platform, sysctls, apparmor}
	if n.Node == nil {
		return append(checks, ports)
	}
	checks = append(checks, groups)
	if fit != nil {
		checks = append(checks, fit)
	}
	return append(checks, placement, ports, taints)
}

// An admitFunc rejects a pod for one kind of reason, or returns nil.
type admitFunc func(n Node, pod *v1.Pod, others []*v1.Pod) *Rejection

// identity rejects a UID that would escape the pods directory when used in a path. The API server
// generates UIDs, but a manifest may contain anything.
func identity(_ Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	if criconfig.IsPathElement(string(pod.UID)) {
		return nil
	}
	return &Rejection{reason.FailedValidation, fmt.Sprintf("metadata.uid: %q is not a valid directory name", pod.UID)}
}

// supported rejects a pod that sets an unsupported field.
func supported(_ Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	if f := Unsupported(pod); f != nil {
		return &Rejection{reason.UnsupportedField, f.Error()}
	}
	return nil
}

// Unsupported returns the first field of a pod for which [Admit] rejects it, or nil.
func Unsupported(pod *v1.Pod) *FieldError {
	if f := unsupportedField(&pod.Spec); f != nil {
		return f
	}
	if len(pod.Spec.ResourceClaims) > 0 && isStatic(pod) {
		return &FieldError{Path: "spec.resourceClaims", Why: "not available to static pods: use a Deployment, or create the pod with kubectl"}
	}
	for i, v := range podvolumes.Used(pod) {
		path := fmt.Sprintf("spec.volumes[%d]", i)
		if err := podvolumes.Supported(v); err != nil {
			return &FieldError{Path: path, Why: err.Error(), name: v.Name}
		}
		if field := podvolumes.NeedsAPIPod(v); field != "" && isStatic(pod) {
			return &FieldError{Path: path, Why: field + ": not available to static pods: create the pod with kubectl", name: v.Name}
		}
	}
	return nil
}

// CheckEphemeral returns an error if the named ephemeral container sets an unsupported field.
// Ephemeral containers are added after their pod was admitted, so Admit does not see them.
func CheckEphemeral(pod *v1.Pod, name string) error {
	for i := range pod.Spec.EphemeralContainers {
		c := &pod.Spec.EphemeralContainers[i]
		if c.Name != name {
			continue
		}
		path := fmt.Sprintf("spec.ephemeralContainers[%d]", i)
		if err := walk(reflect.ValueOf(c).Elem(), path, "ephemeralContainers"); err != nil {
			return err
		}
	}
	return nil
}

// platform rejects pods for another operating system.
func platform(_ Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	if os, ok := pod.Labels[v1.LabelOSStable]; ok && os != string(v1.Linux) {
		return &Rejection{"PodOSSelectorNodeLabelDoesNotMatch", "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label"}
	}
	if pod.Spec.OS != nil && pod.Spec.OS.Name != v1.Linux {
		return &Rejection{"PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"}
	}
	return nil
}

// groups rejects a supplemental groups policy that the runtime does not support.
func groups(n Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	sc := pod.Spec.SecurityContext
	if sc == nil || sc.SupplementalGroupsPolicy == nil || *sc.SupplementalGroupsPolicy != v1.SupplementalGroupsPolicyStrict {
		return nil
	}
	if f := n.Node.Status.Features; f == nil || f.SupplementalGroupsPolicy == nil || !*f.SupplementalGroupsPolicy {
		return &Rejection{"SupplementalGroupsPolicyNotSupported", fmt.Sprintf("SupplementalGroupsPolicy=%s is not supported in this node", v1.SupplementalGroupsPolicyStrict)}
	}
	return nil
}

// apparmor rejects a pod that needs an AppArmor profile on a host that cannot enforce it.
func apparmor(n Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	if n.AppArmor {
		return nil
	}
	for _, c := range criconfig.Containers(pod) {
		if criconfig.AppArmor(pod, c) {
			return &Rejection{"AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host"}
		}
	}
	return nil
}

func isStatic(pod *v1.Pod) bool { return staticpod.IsStatic(pod) }
