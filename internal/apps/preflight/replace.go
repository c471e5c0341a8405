package preflight

import (
	"context"
	"fmt"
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
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
)

// An edit that stops a serving pod first is held if the node knows that the new pod would not be admitted
// (admission.go), would not fit (fit.go), or could not start (obstacles.go, images.go, datawait.go). A rollout that
// keeps the old pod until the new one is ready is held only if the new pod would not fit next to it (surge.go).

const wouldNotStart = "its pod would be stopped, and the new pod could not start: "

// A replacement is the pods that an edit gives a workload, in place of those that the workload has.
type replacement struct {
	doc      manifest.Document
	replicas int32
	old      []*v1.Pod
	// staying are the pods among old that keep their places until new pods are ready.
	staying []*v1.Pod
	// required is the number of new pods that must start, because serving pods are stopped first. It may be 0.
	required int32
	// surges is set if a new pod must start while the serving pods still run. Those are among old, or they belong
	// to predecessor, which is the workload's former name.
	surges      bool
	predecessor manifest.Key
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
	if !r.found.Interrupts && !slices.ContainsFunc(all, func(next *replacement) bool { return next.surges }) {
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
			r.hold(next.doc, "", "its pod would be stopped, and the API would reject the new pod: "+rejection, admissionRemedy(rejection))
		}
	}

	if len(r.snapshot.Nodes()) == 0 {
		return nil
	}
	objects, err := r.binderObjects(ctx)
	if err != nil {
		return fmt.Errorf("read the volumes and namespaces: %w", err)
	}
	known := len(r.found.holds)
	err = r.checkCapacity(ctx, objects, all)
	if err != nil || len(r.found.holds) == known || len(r.Whole.Before) == 0 {
		return err
	}

	// The node would hold the edit only until the other edits have made room.
	r.found.holds = r.found.holds[:known]
	for _, d := range r.Whole.Removed() {
		all = r.withForeign(all, d, 0)
	}
	for _, e := range r.Whole.Changed() {
		if !grows(e.Old, e.New) {
			all = r.withForeign(all, e.New, rollout.ReplicasOf(e.New))
		}
	}
	return r.checkCapacity(ctx, objects, all)
}

// checkCapacity holds an edit whose new pods would not fit the node.
func (r *run) checkCapacity(ctx context.Context, objects binder.Objects, all []*replacement) error {
	r.checkSurges(objects, all)
	if err := r.checkFit(ctx, objects, all); err != nil || len(r.found.holds) > 0 {
		return err
	}

	// New pods that need more than the old ones had must fit whether or not those of the admitted edits start.
	if len(r.Admitted) == 0 || len(Growing(r.Edit)) == 0 {
		return nil
	}
	for _, d := range r.Admitted {
		all = r.withForeign(all, d, rollout.ReplicasOf(d))
	}
	return r.checkFit(ctx, objects, all)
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
		return !grows(old, d)
	})
}

func grows(old, d manifest.Document) bool {
	before := requestsOf(old)
	for name, request := range requestsOf(d) {
		if request.Cmp(before[name]) > 0 || rollout.ReplicasOf(d) > rollout.ReplicasOf(old) {
			return true
		}
	}
	return false
}

// replacements returns the workloads that an edit adds, scales or restarts, and those that it removes before its trial.
func (r *run) replacements() []*replacement {
	var all []*replacement
	var removedServing, staying []manifest.Document
	inTheWay := r.InTheWay()
	for _, d := range r.Removed() {
		switch _, isPruned := rollout.Find(inTheWay, d.Key); {
		case !rollout.IsLongRunning(d.Key):
		case isPruned, len(r.Rendered) > 0: // Helm deletes all objects that a chart no longer has
			all = append(all, &replacement{doc: d, old: r.snapshot.PodsOf(d.Key)})
			if r.servingPods(d.Key) > 0 {
				removedServing = append(removedServing, d)
			}
		case len(r.stayingPods(d.Key)) > 0 && !r.Restores: // a rollback keeps no removed object
			staying = append(staying, d)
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
		isPredecessor := func(removed manifest.Document) bool { return !existed && IsRenamed(removed, d) }
		if slices.ContainsFunc(removedServing, isPredecessor) {
			next.required = min(next.replicas, 1)
		} else if i := slices.IndexFunc(staying, isPredecessor); i >= 0 && len(next.old) == 0 {
			next.surges = next.replicas > 0
			next.predecessor = staying[i].Key
		}
		all = append(all, next)
	}
	return all
}

// replacementOf returns the replacement of a workload. rollsOut is false if only its number of replicas changes.
func (r *run) replacementOf(d manifest.Document, replicas int32, rollsOut bool) *replacement {
	next := &replacement{doc: d, replicas: replicas, old: r.snapshot.PodsOf(d.Key), staying: r.stayingPods(d.Key)}
	if !r.snapshot.WouldRun(d) {
		next.replicas = 0
	}
	switch {
	case !rollsOut:
	case stopsFirst(d, replicas):
		next.required = min(next.replicas, r.servingPods(d.Key))
	case !rollout.HasManualUpdates(d.Object):
		// If only pods of an earlier template serve, the edit may return to it, and then needs no new pod. With more
		// serving pods than replicas, the controller removes some first.
		_, current := r.snapshot.Current(d.Key)
		isCurrent := func(pod *v1.Pod) bool { return slices.Contains(current, pod) }
		next.surges = slices.ContainsFunc(next.staying, isCurrent) && next.countStaying() <= next.replicas
	}
	return next
}

// servingPods returns the number of a workload's ready pods. A workload of a revision that works has at least one, or else
// a restart, a stop or a reboot would release a held edit.
func (r *run) servingPods(key manifest.Key) int32 {
	ready := rollout.CountReady(r.snapshot.PodsOf(key))
	if r.isMeantToServe(key) {
		return max(ready, 1)
	}
	return ready
}

// isMeantToServe reports whether a workload has replicas in a revision that works, and that the edit replaces.
func (r *run) isMeantToServe(key manifest.Key) bool {
	old, existed := rollout.Find(r.Before, key)
	return existed && r.Works && !r.Restart && rollout.ReplicasOf(old) > 0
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
