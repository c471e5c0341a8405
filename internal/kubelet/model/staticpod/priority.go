package staticpod

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/kubernetes/pkg/apis/scheduling"
)

// builtinClasses maps the built-in priority classes to their values.
var builtinClasses = map[string]int32{
	scheduling.SystemNodeCritical:    scheduling.SystemCriticalPriority + 1000,
	scheduling.SystemClusterCritical: scheduling.SystemCriticalPriority,
}

// setPriority resolves a built-in priority class to its value. Upstream leaves that to API
// admission, which static pods bypass. Upstream therefore stops and evicts such a pod first instead
// of last.
func setPriority(p *corev1.Pod) {
	if value, ok := builtinClasses[p.Spec.PriorityClassName]; ok && p.Spec.Priority == nil {
		p.Spec.Priority = &value
	}
}

// ApplyPriorityClass sets the priority and preemption policy of a pod returned by New from its
// priority class, as API admission does, unless the pod sets them. A pod with neither class nor
// priority gets the global default class, the lowest if there are several. A class that is not in
// classes has no effect.
func ApplyPriorityClass(p *corev1.Pod, classes []*schedulingv1.PriorityClass) {
	if p.Spec.PriorityClassName == "" && p.Spec.Priority == nil {
		p.Spec.PriorityClassName = defaultClass(classes)
	}
	for _, class := range classes {
		if class.Name != p.Spec.PriorityClassName {
			continue
		}
		if p.Spec.Priority == nil {
			p.Spec.Priority = new(class.Value)
		}
		if p.Spec.PreemptionPolicy == nil {
			p.Spec.PreemptionPolicy = class.PreemptionPolicy
		}
	}
}

func defaultClass(classes []*schedulingv1.PriorityClass) string {
	var found *schedulingv1.PriorityClass
	for _, class := range classes {
		if !class.GlobalDefault {
			continue
		}
		if found == nil || class.Value < found.Value {
			found = class
		}
	}
	if found == nil {
		return ""
	}
	return found.Name
}

// IsCritical reports whether a pod, static or not, has a system-critical priority.
func IsCritical(pod *corev1.Pod) bool {
	return pod.Spec.Priority != nil && *pod.Spec.Priority >= scheduling.SystemCriticalPriority
}

// PriorityWarning returns a warning if a pod's priority and priority class do not have the effect
// that they suggest, or "". classes lists the known classes other than the built-in ones. As
// upstream, the pod runs regardless.
func PriorityWarning(pod *corev1.Pod, classes []*schedulingv1.PriorityClass) string {
	name := pod.Spec.PriorityClassName
	priority := pod.Spec.Priority
	value, known := builtinClasses[name]
	for _, class := range classes {
		if class.Name == name {
			value = class.Value
			known = true
		}
	}

	switch {
	case name == "" && priority == nil:
		return ""
	case name == "":
		return fmt.Sprintf("spec.priority %d applies only on this node: without spec.priorityClassName the mirror pod has the default priority", *priority)
	case known && (priority == nil || *priority == value):
		return ""
	case known:
		return fmt.Sprintf("spec.priority %d applies only on this node: class %s is %d, which the mirror pod has; remove spec.priority", *priority, name, value)
	case priority == nil:
		return fmt.Sprintf("spec.priorityClassName %q has no value for a static pod, so its priority is 0; add the PriorityClass to the manifest directory, or set spec.priority", name)
	default:
		return fmt.Sprintf("spec.priority %d applies only on this node: the mirror pod has the value of class %s, which must exist in the API", *priority, name)
	}
}
