package writers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// Warnings reports the data that has two writers, or will have in a rollout, because the rule does not apply.
// live has the objects in the API, and pods are the node's. With an error, some warnings may be missing.
func (a *Arbiter) Warnings(ctx context.Context, node string, live *workloads.Objects, pods []*v1.Pod) ([]health.Problem, error) {
	q := a.newQuery()
	if q.declared == nil {
		return nil, nil
	}
	q.addAll(live)

	running, errRunning := q.runningWarnings(ctx, pods)
	rollouts, errRollouts := q.rolloutWarnings(ctx, live)
	warnings := slices.Concat(running, rollouts)
	if first := a.state.adoption().DeclinedFor; first != "" && a.cfg.Enforced == nil {
		warnings = append(warnings, health.Problem{
			Code: health.RolloutSharesData, Severity: health.Warning, Object: health.Node(node), Field: "oneWriter",
			Message: "the node lets two servers start on the same data, because " + first + " did so when the node was upgraded",
			Hint:    "add the annotation " + poddata.SharingAnnotation + `: "true" to each workload that can share its files, and then set oneWriter to true in the node's configuration; or set it to false`,
		})
	}
	return warnings, errors.Join(errRunning, errRollouts)
}

// runningWarnings reports each workload that has a running pod with the program and data of another server.
func (q query) runningWarnings(ctx context.Context, pods []*v1.Pod) ([]health.Problem, error) {
	var servers []succession.Writer
	var programs [][]poddata.Program
	for _, pod := range pods {
		// After a restore, a pod that waits may still have the phase Running.
		runs := slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running != nil })
		if runs && pod.Spec.RestartPolicy == v1.RestartPolicyAlways && pod.DeletionTimestamp == nil {
			w := succession.WriterOf(pod)
			servers = append(servers, w)
			programs = append(programs, w.Programs())
		}
	}

	directories := sync.OnceValues(func() (poddata.Directories, error) { return q.Directories(ctx) })
	reported := map[workload.Key]bool{}
	var warnings []health.Problem
	for i, w := range servers {
		for j, other := range servers {
			isAlike := slices.ContainsFunc(programs[i], func(p poddata.Program) bool { return slices.ContainsFunc(programs[j], p.IsLike) })
			if i == j || reported[w.Workload] || !isAlike {
				continue
			}
			dirs, err := directories()
			if err != nil {
				return warnings, err
			}
			same, err := q.undeclared(ctx, w, other, dirs, dirs.Duplicates(programs[i], programs[j]))
			if err != nil {
				return warnings, err
			}
			if len(same) > 0 {
				reported[w.Workload] = true
				warnings = append(warnings, health.Problem{
					Code: health.RolloutSharesData, Severity: health.Warning, Object: health.Pod(w.Pod.Namespace, w.Name),
					Message: fmt.Sprintf("pods %s and %s run the same program on %s, and %s", w.Name, other.Name, same[0].Data, danger),
					Hint:    "run only one of these pods, and then check its data, or restore it from a backup; or, " + poddata.SharingRemedy,
				})
			}
		}
	}
	return warnings, nil
}

// undeclared returns the programs of two pods for which the owner has not declared sharing.
func (q query) undeclared(ctx context.Context, a, b succession.Writer, dirs poddata.Directories, same []poddata.Program) ([]poddata.Program, error) {
	if len(same) == 0 {
		return nil, nil
	}
	for _, pod := range []succession.Writer{a, b} {
		if w, err := q.workloadOf(ctx, pod); w.shares || err != nil {
			return nil, err
		}
	}
	switch {
	case a.Workload != b.Workload:
		return same, nil
	case !hasSameTemplate(a.Pod, b.Pod):
		return nil, nil // see rolloutWarnings
	default:
		return q.exclusive(ctx, dirs, same)
	}
}

// rolloutWarnings reports the Deployments whose next rollout would start a pod beside its predecessor.
func (q query) rolloutWarnings(ctx context.Context, live *workloads.Objects) ([]health.Problem, error) {
	var warnings []health.Problem
	for _, d := range live.Deployments {
		object := workloads.Ref(kindDeployment, d)
		scales := func(a *autoscalingv2.HorizontalPodAutoscaler) bool { return workloads.TargetOf(a) == object }
		p := surgeWarning(d)
		if p == nil || slices.ContainsFunc(live.Autoscalers, scales) {
			continue
		}
		w, err := q.workload(ctx, serverOf(d).key)
		if err != nil {
			return warnings, err
		}
		isPrevented := q.enforces() && w.ofApplication && !w.surges()
		if !w.shares && !isPrevented {
			p.Object = object
			warnings = append(warnings, *p)
		}
	}
	return warnings, nil
}

// surgeWarning returns a warning, without its object, if the strategy of a Deployment gives the data of its one
// replica a second writer. Otherwise it returns nil. d has the API's defaults.
func surgeWarning(d *appsv1.Deployment) *health.Problem {
	data := poddata.Written(d.Namespace, &d.Spec.Template.Spec)
	if ptr.Deref(d.Spec.Replicas, 1) != 1 || !poddata.Surges(d) || len(data) == 0 {
		return nil
	}
	return &health.Problem{
		Code:     health.RolloutSharesData,
		Severity: health.Warning,
		Field:    "spec.strategy",
		Message:  "a rolling update starts the new pod while the old pod still writes " + string(data[0]) + ", which can destroy a database",
		Hint:     `set "strategy: {type: Recreate}"; or, ` + poddata.SharingRemedy,
	}
}
