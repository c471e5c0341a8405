package rules

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// startFailures are the problems that show that a workload's pods cannot start now.
var startFailures = []health.Code{
	health.ContainerCannotStart, health.ImagePullFailed, health.PodCreateFailed, health.PodUnschedulable, health.PodSyncFailed, health.MountFailed,
}

// nextStartProblems returns the warnings of Input.NextStart, each on its workload. others are all
// other problems.
func (e *evaluation) nextStartProblems(others []health.Problem) []health.Problem {
	// A workload whose pods already fail to start needs no prediction of that. A workload in a rollout
	// is omitted too: its old pods are about to be replaced, and the objects that only the old pods need may
	// have been pruned on purpose.
	omitted := sets.New[health.Object]()
	for _, p := range others {
		if slices.Contains(startFailures, p.Code) {
			omitted.Insert(p.Object)
		}
	}

	for _, w := range e.workloads {
		if w.Updating && w.NeedsPods() && w.Overdue == "" {
			omitted.Insert(w.Object)
		}
	}

	var found []health.Problem
	blocked := sets.New[health.Object]() // the workloads whose next start would fail
	for _, p := range e.NextStart {
		pod := e.pods[p.Object]
		if pod == nil || omitted.Has(e.owners.OfPod(pod)) {
			continue
		}
		p.Object = e.owners.OfPod(pod)
		p.Pod = pod.Name
		if p.Code == health.ConfigOutdated {
			p.Hint = e.restartHint(p.Object, pod)
		} else {
			blocked.Insert(p.Object)
		}
		found = append(found, p)
	}

	// The remedy for outdated configuration is a restart, which would take a blocked workload down.
	found = slices.DeleteFunc(found, func(p health.Problem) bool { return p.Code == health.ConfigOutdated && blocked.Has(p.Object) })
	return mergeReplicas(found)
}

// restartHint says how to restart a workload's pods.
func (e *evaluation) restartHint(workload health.Object, pod *v1.Pod) string {
	if e.rollsOut(workload) {
		return "to apply the change, run " + e.command("rollout restart", workload)
	}
	return fmt.Sprintf(`to apply the change, run "holdfast restart %s -n %s"`, pod.Name, pod.Namespace)
}

// rollsOut reports whether a change of a workload's template replaces its pods.
func (e *evaluation) rollsOut(workload health.Object) bool {
	for _, d := range e.Deployments {
		if workloads.Ref("Deployment", d) == workload {
			return !d.Spec.Paused
		}
	}
	for _, s := range e.StatefulSets {
		if workloads.Ref("StatefulSet", s) == workload {
			return s.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType
		}
	}
	for _, d := range e.DaemonSets {
		if workloads.Ref("DaemonSet", d) == workload {
			return d.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType
		}
	}
	return false
}
