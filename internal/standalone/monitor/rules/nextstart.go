package rules

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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
	for _, p := range slices.Concat(e.NextStart, e.outdatedFiles()) {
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

// outdatedFiles returns the pods whose mounted ConfigMaps or Secrets were edited while they ran. Their files are
// current, but most programs read those only at their start.
func (e *evaluation) outdatedFiles() []health.Problem {
	changed := map[string][]string{} // by container ID
	for _, app := range e.Applications {
		for _, outdated := range app.Outdated {
			for _, id := range outdated.Containers {
				changed[id] = append(changed[id], outdated.Objects...)
			}
		}
	}
	if len(changed) == 0 {
		return nil
	}

	var problems []health.Problem
	for _, pod := range e.Pods {
		objects := sets.New[string]()
		for _, status := range workloads.ContainerStatuses(pod) {
			if status.State.Running != nil {
				objects.Insert(changed[status.ContainerID]...)
			}
		}
		p := health.Problem{Code: health.ConfigOutdated, Severity: health.Warning, Object: health.Pod(pod.Namespace, pod.Name)}
		isReported := slices.ContainsFunc(e.NextStart, func(other health.Problem) bool { return other.Key() == p.Key() })
		if objects.Len() > 0 && !isReported && pod.DeletionTimestamp == nil {
			p.Message = "the change of " + strings.Join(sets.List(objects), " and ") + " has not run yet, unless the program reloads its files"
			problems = append(problems, p)
		}
	}
	return problems
}

// restartHint says how to restart a workload's pods. For an application it does not name kubectl, whose restart
// would also update the images.
func (e *evaluation) restartHint(workload health.Object, pod *v1.Pod) shellword.Remedy {
	const prefix = "to apply the change, run "
	if !e.rollsOut(workload) {
		return shellword.Remedyf(prefix+"%q", shellword.Command("holdfast restart", pod.Name).Flag("-n", pod.Namespace))
	}
	for _, app := range e.Applications {
		if !slices.Contains(app.Workloads, workload) {
			continue
		}
		name := app.Name
		if slices.ContainsFunc(e.Pods, func(p *v1.Pod) bool { return p.Name == name || p.Name == name+"-"+p.Spec.NodeName }) {
			name = "app/" + name // the bare name would mean the pod
		}
		return shellword.Remedyf(prefix+"%q", shellword.Command("holdfast restart", name))
	}
	return prefix + e.command("rollout restart", workload)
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
