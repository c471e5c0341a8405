package writers

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

// Warnings reports the data that has two writers, or will have in a rollout, without a declaration of sharing.
// live has the objects in the API, and pods are the node's. With an error, some warnings may be missing.
func (a *Arbiter) Warnings(ctx context.Context, live *workloads.Objects, pods []*v1.Pod) ([]health.Problem, error) {
	r := a.newReader()
	if r.declared == nil {
		return nil, nil
	}
	r.preload(live)

	running, errRunning := a.runningWarnings(ctx, r, pods)
	rollouts, errRollouts := a.rolloutWarnings(ctx, r, live)
	return slices.Concat(running, rollouts, excessReplicas(live.StatefulSets)), errors.Join(errRunning, errRollouts)
}

// excessReplicas reports each StatefulSet that has claims for more than maxReplicas.
func excessReplicas(all []*appsv1.StatefulSet) (warnings []health.Problem) {
	for _, set := range all {
		if s := podSetOf(set); s.hasOwnClaims && s.replicas > maxReplicas {
			warnings = append(warnings, health.Problem{
				Code: health.IneffectiveField, Severity: health.Warning, Object: workloads.Ref(kindStatefulSet, set), Field: "spec.replicas",
				Message: fmt.Sprintf("it has %d replicas, and the node keeps other workloads away from the claims of only the first %d", s.replicas, maxReplicas),
				Hint:    "lower the number of replicas",
			})
		}
	}
	return warnings
}

// runningWarnings reports each workload that has a running pod with the program and data of another pod.
func (a *Arbiter) runningWarnings(ctx context.Context, r reader, pods []*v1.Pod) ([]health.Problem, error) {
	var running []succession.Writer
	var programs [][]poddata.Program
	for _, pod := range pods {
		// After a restore, a pod that waits may still have the phase Running.
		runs := slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running != nil })
		if runs && pod.Spec.RestartPolicy == v1.RestartPolicyAlways && pod.DeletionTimestamp == nil {
			w := succession.WriterOf(pod)
			running = append(running, w)
			programs = append(programs, w.Programs())
		}
	}

	// Most nodes have no two pods with the same program, and never list their volumes for this.
	if !shareAnIdentity(programs) {
		return nil, nil
	}
	dirs, err := a.Directories(ctx)
	if err != nil {
		return nil, err
	}

	reported := map[workload.Key]bool{}
	var warnings []health.Problem
	for i, others := range dirs.DuplicatePairs(programs) {
		for _, j := range others {
			w, other := running[i], running[j]
			if reported[w.Workload] || !a.concerns(other, w, dirs) {
				continue
			}
			needsWarning, err := r.needsWarning(ctx, w, other)
			if err != nil {
				return warnings, err
			}
			if needsWarning {
				reported[w.Workload] = true
				same := dirs.Duplicates(programs[i], programs[j])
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

// shareAnIdentity reports whether two of the lists have programs with the same identity.
func shareAnIdentity(lists [][]poddata.Program) bool {
	last := map[poddata.Identity]int{}
	for i, programs := range lists {
		for _, p := range programs {
			if j, ok := last[p.Identity]; ok && j != i {
				return true
			}
			last[p.Identity] = i
		}
	}
	return false
}

// needsWarning reports whether to warn of two pods that run the same program on the same data.
func (r reader) needsWarning(ctx context.Context, a, b succession.Writer) (bool, error) {
	first, err := r.workloadOf(ctx, a)
	if err != nil {
		return false, err
	}
	second, err := r.workloadOf(ctx, b)
	if err != nil {
		return false, err
	}

	switch {
	case first.allowsCopies(), second.allowsCopies():
		return false, nil
	case a.Workload == b.Workload:
		// The rollout of a single replica has a warning of its own; see rolloutWarnings.
		return first.isReplicated() || hasSameTemplate(a.Pod, b.Pod), nil
	default:
		sameChart, err := r.inOneChart(ctx, first, second)
		return !sameChart, err
	}
}

// rolloutWarnings reports the Deployments with one replica whose next rollout would start a pod next to its
// predecessor, because the one-writer rule does not apply to them.
func (a *Arbiter) rolloutWarnings(ctx context.Context, r reader, live *workloads.Objects) ([]health.Problem, error) {
	var warnings []health.Problem
	for _, d := range live.Deployments {
		object := workloads.Ref(kindDeployment, d)
		scales := func(h *autoscalingv2.HorizontalPodAutoscaler) bool { return workloads.TargetOf(h) == object }
		isSingle := ptr.Deref(d.Spec.Replicas, 1) == 1 && !slices.ContainsFunc(live.Autoscalers, scales)
		data := poddata.Written(d.Namespace, &d.Spec.Template.Spec)
		if !isSingle || !poddata.Surges(d) || len(data) == 0 {
			continue
		}

		w, err := r.workload(ctx, podSetOf(d).key)
		if err != nil {
			return warnings, err
		}
		if isPrevented := a.cfg.Enforced && w.managed; isPrevented || w.allowsOverlap() {
			continue
		}
		warnings = append(warnings, health.Problem{
			Code: health.RolloutSharesData, Severity: health.Warning, Object: object, Field: "spec.strategy",
			Message: "a rolling update starts the new pod while the old pod still writes " + string(data[0]) + ", which can destroy a database",
			Hint: `set "strategy: {type: Recreate}"; or, if the program can share its files, add the annotation ` +
				poddata.SharingAnnotation + `: "true" to the Deployment or its pod template`,
		})
	}
	return warnings, nil
}
