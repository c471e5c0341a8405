package preflight

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// checkSurges holds an edit whose rollout would never begin, because the node has too little capacity for a new pod
// next to the pods that serve.
func (r *run) checkSurges(objects binder.Objects, all []*replacement) {
	if !slices.ContainsFunc(all, func(next *replacement) bool { return next.surges }) {
		return
	}
	misfits := placeSurges(r.preview(objects), all)
	for _, next := range all {
		misfit := misfits[next]
		if misfit == nil || !misfit.Has(unschedulable.Insufficient) {
			continue
		}

		alternative := "give the workload the strategy Recreate, so that the old pod stops first"
		switch {
		case next.predecessor != manifest.Key{}:
			alternative = "remove " + next.predecessor.String() + " in an edit of its own, and add this workload afterwards"
		case next.doc.Key.Kind == "DaemonSet":
			alternative = "set maxSurge to 0, so that the old pod stops first"
		}
		r.hold(next.doc, "", "its new pod must start before the old pod stops, and would not fit next to it: "+misfit.String(),
			shellword.Remedyf("%s; or %s", fitRemedy(misfit.Reasons), alternative))
	}
}

// stayingPods returns the pods of a workload that a rolling update keeps until new pods are ready. Those are its ready
// pods and, in a revision that works, the pods that are starting on the node, as all are after a reboot. A starting pod
// does not count in a rollback or in an unfinished rollout, because it may never become ready.
func (r *run) stayingPods(key manifest.Key) []*v1.Pod {
	_, current := r.snapshot.Current(key)
	bound := slices.DeleteFunc(slices.Clone(r.snapshot.PodsOf(key)), func(pod *v1.Pod) bool {
		return pod.Spec.NodeName == "" || !kubeworkload.IsActive(pod)
	})
	isRollingOut := slices.ContainsFunc(bound, func(pod *v1.Pod) bool { return !slices.Contains(current, pod) })
	countsStarting := r.isMeantToServe(key) && !r.Restores && !isRollingOut
	return slices.DeleteFunc(bound, func(pod *v1.Pod) bool {
		isReady := rollout.CountReady([]*v1.Pod{pod}) > 0
		return !isReady && (!countsStarting || isFailing(pod))
	})
}

// isFailing reports whether a container of a pod cannot start or has crashed, even if that container runs again.
func isFailing(pod *v1.Pod) bool {
	return slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), func(s v1.ContainerStatus) bool {
		if s.State.Running != nil {
			s.State = s.LastTerminationState
		}
		return diagnosis.Container(&s).Kind != diagnosis.None
	})
}

func (next *replacement) countStaying() int32 { return int32(len(next.staying)) }

// placeSurges plays a rollout, and returns why the first new pod of some replacements finds no place. Workloads that
// surge take turns: each frees the place of its old pods for the next.
func placeSurges(node *binder.Preview, all []*replacement) map[*replacement]*binder.Misfit {
	var waiting []*replacement
	for _, next := range all {
		if !next.surges {
			node.Remove(next.old)
			continue
		}
		// The controller removes the old pods that do not serve.
		node.Remove(slices.DeleteFunc(slices.Clone(next.old), func(pod *v1.Pod) bool { return slices.Contains(next.staying, pod) }))
		if next.pod != nil {
			waiting = append(waiting, next)
		}
	}

	// The other workloads keep the places that they have. Their additional pods may come too late to take any.
	for _, next := range all {
		if !next.surges && next.pod != nil {
			next.place(node, 0, min(next.replicas, max(next.required, next.countStaying())))
		}
	}

	misfits := map[*replacement]*binder.Misfit{}
	for before := 0; len(waiting) != before; {
		before = len(waiting)
		waiting = slices.DeleteFunc(waiting, func(next *replacement) bool {
			if _, misfits[next] = next.place(node, 0, 1); misfits[next] != nil {
				return false
			}
			node.Remove(next.old)
			next.place(node, 1, next.countStaying())
			return true
		})
	}
	return misfits
}
