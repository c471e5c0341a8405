package preflight

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// An edit that stops a serving pod first is held if the node knows that the new pod would not be admitted
// (admission.go), would not fit (fit.go), or could not start (obstacles.go, images.go, datawait.go). A rollout that
// keeps the old pod until the new one is ready needs no hold.

const wouldNotStart = "its pod would be stopped, and the new pod could not start: "

// A replacement is the pods that an edit gives a workload, in place of those that the workload has.
type replacement struct {
	doc      manifest.Document
	replicas int32
	old      []*v1.Pod
	// required is the number of new pods that must start, because serving pods are stopped first. It may be 0.
	required int32
	// pod is a new pod as the API would store it. It is nil if the API would reject it.
	pod *v1.Pod
}

// checkReplacements finds the workloads that an edit interrupts, and holds it if their new pods could not start.
func (r *run) checkReplacements(ctx context.Context) error {
	if len(r.found.holds) > 0 {
		return nil // the problems so far would only be repeated in other words
	}
	all := r.replacements()
	r.interrupted = slices.DeleteFunc(slices.Clone(all), func(next *replacement) bool { return next.required == 0 })
	r.found.Interrupts = len(r.interrupted) > 0
	if !r.found.Interrupts {
		return nil
	}

	for _, next := range all {
		if next.replicas == 0 {
			continue
		}
		rejection, err := r.admit(ctx, next, all)
		if err != nil {
			return err
		}
		if rejection != "" && next.required > 0 {
			r.hold(next.doc, "", "its pod would be stopped, and the API would reject the new pod: "+rejection, "adapt the workload, or change the policy that rejects it")
		}
	}

	// The node would hold the edit only until the other edits have made room.
	for _, d := range r.Whole.Removed() {
		all = r.withForeign(all, d, 0)
	}
	growing := Growing(r.Whole)
	for _, e := range r.Whole.Changed() {
		if _, grows := rollout.Find(growing, e.New.Key); !grows {
			all = r.withForeign(all, e.New, rollout.ReplicasOf(e.New))
		}
	}
	if err := r.checkFit(ctx, all); err != nil || len(r.found.holds) > 0 {
		return err
	}

	// New pods that need more than the old ones had must fit whether or not those of the admitted edits start.
	if len(r.Admitted) == 0 || len(Growing(r.Edit)) == 0 {
		return nil
	}
	for _, d := range r.Admitted {
		all = r.withForeign(all, d, rollout.ReplicasOf(d))
	}
	return r.checkFit(ctx, all)
}

// withForeign adds the replacement of d to all, if d is a workload of another application that all lacks.
func (r *run) withForeign(all []*replacement, d manifest.Document, replicas int32) []*replacement {
	_, isOwn := rollout.Find(r.Before, d.Key)
	if isOwn || !rollout.IsLongRunning(d.Key) || slices.ContainsFunc(all, func(other *replacement) bool { return other.doc.Key == d.Key }) {
		return all
	}
	next := r.replacementOf(d, replicas, false)
	if next.replicas > 0 {
		next.pod, _ = newPod(d)
		corev1.SetDefaults_Pod(next.pod)
	}
	return append(all, next)
}

// Growing returns the workloads that request more of some resource after an edit.
func Growing(e rollout.Edit) []manifest.Document {
	return slices.DeleteFunc(slices.Clone(e.After), func(d manifest.Document) bool {
		old, _ := rollout.Find(e.Before, d.Key)
		before := requestsOf(old)
		for name, request := range requestsOf(d) {
			if request.Cmp(before[name]) > 0 || rollout.ReplicasOf(d) > rollout.ReplicasOf(old) {
				return false
			}
		}
		return true
	})
}

// replacements returns the workloads that an edit adds, scales or restarts, and those that it removes before its trial.
func (r *run) replacements() []*replacement {
	var all []*replacement
	var removedServing []manifest.Document
	for _, d := range r.Removed() {
		// Helm deletes all objects that a chart no longer has.
		if rollout.IsLongRunning(d.Key) && (rollout.IsInTheWay(d) || len(r.Rendered) > 0) {
			all = append(all, &replacement{doc: d, old: r.snapshot.PodsOf(d.Key)})
			if r.servingPods(d.Key) > 0 {
				removedServing = append(removedServing, d)
			}
		}
	}

	replaced := map[manifest.Key]bool{}
	for _, effect := range r.Effects() {
		d := effect.Document
		switch replicas, exists := r.snapshot.Replicas(d.Key); {
		case !rollout.IsLongRunning(d.Key):
		case !effect.Foreign:
			replaced[d.Key] = effect.Replaces
		case exists && (rollout.RestartsOnChange(d) || len(r.RestartCauses(d)) > 0):
			all = append(all, r.replacementOf(r.snapshot.AsApplied(d), replicas, true))
		}
	}

	for _, d := range r.After {
		old, existed := rollout.Find(r.Before, d.Key)
		isScaled := existed && rollout.ReplicasOf(old) != rollout.ReplicasOf(d)
		if !rollout.IsLongRunning(d.Key) || (!replaced[d.Key] && !isScaled) {
			continue
		}

		replicas := rollout.ReplicasOf(d)
		if desired, exists := r.snapshot.Replicas(d.Key); exists && existed && !isScaled {
			replicas = desired // which an autoscaler may have set
		}
		next := r.replacementOf(d, replicas, replaced[d.Key])
		if !existed && slices.ContainsFunc(removedServing, func(removed manifest.Document) bool { return IsRenamed(removed, d) }) {
			next.required = min(next.replicas, 1)
		}
		all = append(all, next)
	}
	return all
}

// replacementOf returns the replacement of a workload. rollsOut is false if only its number of replicas changes.
func (r *run) replacementOf(d manifest.Document, replicas int32, rollsOut bool) *replacement {
	next := &replacement{doc: d, replicas: replicas, old: r.snapshot.PodsOf(d.Key)}
	if !r.snapshot.WouldRun(d) {
		next.replicas = 0
	}
	if rollsOut && stopsFirst(d, replicas) {
		next.required = min(next.replicas, r.servingPods(d.Key))
	}
	return next
}

// servingPods returns the number of a workload's ready pods. A workload of a revision that works has at least one, or else
// a restart, a stop or a reboot would release a held edit.
func (r *run) servingPods(key manifest.Key) int32 {
	ready := rollout.CountReady(r.snapshot.PodsOf(key))
	if old, existed := rollout.Find(r.Before, key); existed && r.Works && !r.Restart && rollout.ReplicasOf(old) > 0 {
		return max(ready, 1)
	}
	return ready
}

// IsRenamed reports whether an added workload continues a removed one, because it has its name or one of its images.
func IsRenamed(removed, added manifest.Document) bool {
	return removed.Key.Name == added.Key.Name || slices.ContainsFunc(rollout.ImagesOf(removed), func(old rollout.Image) bool {
		return slices.ContainsFunc(rollout.ImagesOf(added), func(image rollout.Image) bool {
			return poddata.Repository(image.Container.Image) == poddata.Repository(old.Container.Image)
		})
	})
}

// stopsFirst reports whether the rollout of a workload stops an old pod before a new one is ready.
func stopsFirst(d manifest.Document, replicas int32) bool {
	isZero := func(value *intstr.IntOrString, roundUp bool) bool {
		n, _ := intstr.GetScaledValueFromIntOrPercent(value, int(replicas), roundUp) // the API rejects an invalid value
		return n == 0
	}
	// The one-writer rule stops the old pod whatever the strategy, unless the data is shared on purpose.
	isOnlyWriter := replicas == 1 && rollout.HasData([]manifest.Document{d}) && !writers.DeclaresSharing(d.Object)

	switch obj := d.Object.(type) {
	case *appsv1.Deployment:
		rolling := obj.Spec.Strategy.RollingUpdate
		recreates := rolling == nil || poddata.DefaultsToRecreate(d.Written) || (len(rollout.HostPortsOf(d)) > 0 && poddata.RunsAlone(obj))
		return !obj.Spec.Paused && (recreates || isOnlyWriter || !isZero(rolling.MaxUnavailable, false) || isZero(rolling.MaxSurge, true))
	case *appsv1.StatefulSet:
		strategy := obj.Spec.UpdateStrategy
		isSpared := strategy.RollingUpdate != nil && ptr.Deref(strategy.RollingUpdate.Partition, 0) >= replicas
		return strategy.Type != appsv1.OnDeleteStatefulSetStrategyType && !isSpared
	case *appsv1.DaemonSet:
		rolling := obj.Spec.UpdateStrategy.RollingUpdate
		return obj.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType && (rolling == nil || isOnlyWriter || isZero(rolling.MaxSurge, true))
	default:
		return false
	}
}
