package rules

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Abnormal reports whether a node's condition is a problem. Ready is abnormal unless it is true. The other
// known conditions, such as DiskPressure, are abnormal if they are true.
func Abnormal(c v1.NodeCondition) bool {
	if c.Type == v1.NodeReady {
		return c.Status != v1.ConditionTrue
	}
	return c.Status == v1.ConditionTrue && nodeRemedy(c.Type) != ""
}

func nodeRemedy(condition v1.NodeConditionType) shellword.Remedy {
	switch condition {
	case v1.NodeReady:
		return "check the kubelet and the container runtime on that host"
	case v1.NodeMemoryPressure:
		return "set memory limits, or move pods elsewhere; pods are being evicted"
	case v1.NodeDiskPressure:
		return "free disk space; pods are being evicted and unused images deleted"
	case v1.NodePIDPressure:
		return "find the pod with many processes, and set podPidsLimit"
	case v1.NodeNetworkUnavailable:
		return "check the network plugin on that node"
	default:
		return ""
	}
}

func (e *evaluation) nodeProblems() []health.Problem {
	var problems []health.Problem
	for _, node := range e.Nodes {
		for _, c := range node.Status.Conditions {
			if Abnormal(c) {
				problems = append(problems, health.Problem{
					Code: health.NodeUnhealthy, Severity: health.Error, Object: health.Node(node.Name), Field: string(c.Type),
					Message: cmp.Or(c.Message, string(c.Status)), Hint: nodeRemedy(c.Type), Since: c.LastTransitionTime.Time,
				})
			}
		}
	}

	for _, s := range e.Scrapes {
		failure := s.Status.Warning
		if s.Status.State == v1alpha1.Failing {
			failure = s.Status.Failure
		} else if s.Status.State != v1alpha1.OK {
			continue
		}
		if failure != nil {
			problems = append(problems, health.Problem{
				Code: health.ScrapeFailing, Severity: health.Warning, Object: health.Node(s.Name),
				Message: "scraping its usage: " + failure.Message, Hint: failure.Remedy,
			})
		}
	}
	return problems
}

// nodeIsDown reports whether a node is known to be unable to run pods.
func (e *evaluation) nodeIsDown(name string) bool {
	if i := slices.IndexFunc(e.Nodes, func(n *v1.Node) bool { return n.Name == name }); i >= 0 {
		return slices.ContainsFunc(e.Nodes[i].Status.Conditions, func(c v1.NodeCondition) bool { return c.Type == v1.NodeReady && Abnormal(c) })
	}
	return health.Has(e.Reported, health.NodeNotReady) || health.Has(e.Reported, health.RuntimeDown)
}
