package rollout

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// outage returns what, other than the edit, may explain that a workload is not ready, or "".
func (t *Trial) outage(m *Member, w *workload, s *snapshot) string {
	if m.isReady(w) {
		return ""
	}
	if problem := nodeProblem(s.nodes); problem != "" {
		return problem
	}
	if s.symptomOf(w).cannotStart() {
		return "" // no container runs that could be waiting for a dependency
	}

	// A pod that the edit has not touched shows whether the old version would do better.
	brokeToo := func(pod *v1.Pod) bool {
		predatesEdit := slices.Contains(m.Pods, pod.UID)
		lostReadiness := isUnready(pod) && !wasNeverReady(pod)
		return predatesEdit && lostReadiness
	}
	// If the edit has changed the configuration, it may have broken the old pods too.
	if !m.Config && slices.ContainsFunc(w.previous, brokeToo) {
		return "a pod of the previous version is not ready either"
	}

	own := w.servicesIn(s)
	for _, service := range s.services {
		if !w.isBehind(&service) && t.isDown(&service, own, s) {
			return "Service " + service.Namespace + "/" + service.Name + " has no ready pod"
		}
	}
	return ""
}

// awaitsSibling reports whether a workload may be crashing only because another workload of the edit is
// still starting, within its deadline.
func (t *Trial) awaitsSibling(m *Member, w *workload, s *snapshot) bool {
	isCrashing := !m.isReady(w) && w.hasCrashed()
	if !isCrashing || s.symptomOf(w).cannotStart() {
		return false
	}

	own := w.servicesIn(s)
	isClient := func(pod *v1.Pod) bool {
		return slices.ContainsFunc(own, func(service v1.Service) bool { return mentions(pod, service.Name) })
	}
	return slices.ContainsFunc(t.Members, func(other *Member) bool {
		sibling := s.workloads[other.Object]
		if sibling == nil {
			return false
		}
		// A sibling is no excuse if it crashes too, or if it is a client of this workload.
		if sibling.hasCrashed() || slices.ContainsFunc(sibling.current, isClient) {
			return false
		}
		isStarting := slices.ContainsFunc(sibling.current, isUnready) && s.symptomOf(sibling).state == starting
		return isStarting && s.now.Sub(t.Began) < sibling.deadline
	})
}

// hasCrashed reports whether a container of the present template has crashed.
func (w *workload) hasCrashed() bool {
	return slices.ContainsFunc(w.current, func(pod *v1.Pod) bool {
		return hasRestartedAfterCrash(pod) || diagnose(pod).state == crashed
	})
}

// servicesIn returns the Services that select the pods of a workload.
func (w *workload) servicesIn(s *snapshot) []v1.Service {
	return slices.DeleteFunc(slices.Clone(s.services), func(service v1.Service) bool { return !w.isBehind(&service) })
}

func nodeProblem(nodes []v1.Node) string {
	for _, node := range nodes {
		if node.Spec.Unschedulable {
			return "the node is cordoned"
		}
		for _, c := range node.Status.Conditions {
			isPressure := slices.Contains([]v1.NodeConditionType{v1.NodeMemoryPressure, v1.NodeDiskPressure, v1.NodePIDPressure}, c.Type)
			switch {
			case c.Type == v1.NodeReady && c.Status != v1.ConditionTrue:
				return "the node is not ready"
			case isPressure && c.Status == v1.ConditionTrue:
				return "the node has " + string(c.Type)
			}
		}
	}
	return ""
}

// isDown reports whether a Service, on which a workload may depend, has lost its pods or is waiting
// for them. own are the workload's own Services.
func (t *Trial) isDown(service *v1.Service, own []v1.Service, s *snapshot) bool {
	pods := podsOf(service, s)
	if len(service.Spec.Selector) == 0 || countReady(pods) > 0 {
		return false
	}

	isStarting := false
	for _, pod := range pods {
		// If the Service is a client of the workload, the workload's failure may be what has brought it down.
		if slices.ContainsFunc(own, func(o v1.Service) bool { return mentions(pod, o.Name) }) {
			return false
		}
		// If the Service's own pods are new and crash, it has a bad edit too, which excuses no other edit.
		isReplacement := pod.CreationTimestamp.After(t.Began.Add(-flickerTime))
		hasRestarted := restartsOf(pod) > 0 && len(runsOf(pod)) > 0
		if isReplacement && hasRestarted {
			return false
		}

		isRecent := s.now.Sub(pod.CreationTimestamp.Time) < DefaultDeadline
		isFirstStart := restartsOf(pod) == 0 && diagnose(pod).state == starting
		if isRecent && isFirstStart {
			isStarting = true
		}
	}
	return isStarting || slices.Contains(t.Served, serviceID(service))
}

// isBehind reports whether a Service selects the pods of a workload.
func (w *workload) isBehind(service *v1.Service) bool {
	if w.namespace != service.Namespace || len(service.Spec.Selector) == 0 {
		return false
	}
	selector := labels.SelectorFromValidatedSet(service.Spec.Selector)
	if selector.Matches(labels.Set(w.template.Labels)) {
		return true
	}
	return slices.ContainsFunc(w.pods(), func(pod *v1.Pod) bool { return selector.Matches(labels.Set(pod.Labels)) })
}

// podsOf returns the active pods that a Service selects.
func podsOf(service *v1.Service, s *snapshot) []*v1.Pod {
	if len(service.Spec.Selector) == 0 {
		return nil
	}
	selector := labels.SelectorFromValidatedSet(service.Spec.Selector)
	var pods []*v1.Pod
	for _, pod := range s.pods {
		isSelected := pod.Namespace == service.Namespace && selector.Matches(labels.Set(pod.Labels))
		if isSelected && isActive(pod) {
			pods = append(pods, pod)
		}
	}
	return pods
}

// servedServices returns the [serviceID] of each Service that has a steadily ready pod.
func servedServices(s *snapshot) []string {
	// A container without a readiness probe is ready for a moment between its crashes.
	isSteady := func(pod *v1.Pod) bool {
		readyFor := s.now.Sub(condition(pod, v1.PodReady).LastTransitionTime.Time)
		hasSettled := restartsOf(pod) == 0 || readyFor > flickerTime
		return isReady(pod) && hasSettled
	}
	var served []string
	for _, service := range s.services {
		if slices.ContainsFunc(podsOf(&service, s), isSteady) {
			served = append(served, serviceID(&service))
		}
	}
	return served
}

// serviceID identifies a Service with its selector. So a Service that loses its pods because an edit has
// changed its selector does not count as an outage.
func serviceID(service *v1.Service) string {
	return service.Namespace + "/" + service.Name + " " + labels.Set(service.Spec.Selector).String()
}
