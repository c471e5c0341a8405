package rollout

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// An edit that stops a serving pod first is held if the node knows that the new pod would not be admitted
// (admission.go) or would not fit (fit.go). A rollout that keeps the old pod until the new one is ready needs no hold.

// A podReplacement is the pods that an edit gives a server, in place of those that the server has.
type podReplacement struct {
	doc      manifest.Document
	replicas int32
	old      []*v1.Pod
	// required is the number of new pods that must start, because serving pods are stopped first. It may be 0.
	required int32
	// pod is a new pod as the API would store it. It is nil if the API would reject it.
	pod *v1.Pod
}

// CheckRestart returns why the pods of some servers must not be replaced now.
func (c *Cluster) CheckRestart(ctx context.Context, objects []manifest.Document) ([]manifest.Problem, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	var f Findings
	err = c.checkReplacements(ctx, Edit{Before: objects, After: objects, Restart: true}, s, &f)
	return f.Problems, err
}

// checkReplacements adds the servers that an edit interrupts, and holds it if their new pods could not start.
func (c *Cluster) checkReplacements(ctx context.Context, e Edit, s *Snapshot, f *Findings) error {
	all := s.replacements(e)
	for _, r := range all {
		if r.required > 0 {
			f.Interrupted = append(f.Interrupted, r.doc)
		}
	}
	if len(f.Interrupted) == 0 {
		return nil
	}

	for _, r := range all {
		if r.replicas == 0 {
			continue
		}
		rejection, err := c.admit(ctx, e, s, r)
		if err != nil {
			return err
		}
		if rejection != "" && r.required > 0 {
			f.hold(r.doc, "", "its pod would be stopped, and the API would reject the new pod: "+rejection, "adapt the workload, or change the policy that rejects it")
		}
	}
	return c.checkFit(ctx, e, s, all, f)
}

// replacements returns the servers that an edit adds, scales or restarts, and those that it removes before its trial.
func (s *Snapshot) replacements(e Edit) []*podReplacement {
	var all []*podReplacement
	var removedServing []manifest.Document
	for _, d := range e.Removed() {
		// Helm deletes all objects that a chart no longer has.
		if w := s.workloads[ObjectOf(d.Key)]; w != nil && IsServer(d.Key) && (IsInTheWay(d) || len(e.Rendered) > 0) {
			all = append(all, &podReplacement{doc: d, old: w.pods()})
			if s.HasReadyPod(d.Key) {
				removedServing = append(removedServing, d)
			}
		}
	}

	replaced := map[manifest.Key]bool{}
	for _, effect := range e.effects() {
		d := effect.doc
		switch {
		case !IsServer(d.Key):
		case !effect.foreign:
			replaced[d.Key] = effect.replaces
		case s.workloads[ObjectOf(d.Key)] != nil && (RestartsOnChange(d) || len(e.RestartCauses(d)) > 0):
			all = append(all, s.replacementOf(s.asApplied(d), s.workloads[ObjectOf(d.Key)].desired, true))
		}
	}

	for _, d := range e.After {
		old, existed := Find(e.Before, d.Key)
		isScaled := existed && replicasOf(old) != replicasOf(d)
		if !IsServer(d.Key) || (!replaced[d.Key] && !isScaled) {
			continue
		}

		replicas := replicasOf(d)
		if w := s.workloads[ObjectOf(d.Key)]; w != nil && existed && !isScaled {
			replicas = w.desired // which an autoscaler may have set
		}
		if e.Restart {
			d = s.asApplied(d)
		}
		r := s.replacementOf(d, replicas, replaced[d.Key])
		if !existed && slices.ContainsFunc(removedServing, func(removed manifest.Document) bool { return isRenamed(removed, d) }) {
			r.required = min(r.replicas, 1)
		}
		all = append(all, r)
	}
	return all
}

// replacementOf returns the replacement of a server. rollsOut is false if only its number of replicas changes.
func (s *Snapshot) replacementOf(d manifest.Document, replicas int32, rollsOut bool) *podReplacement {
	r := &podReplacement{doc: d, replicas: replicas}
	if !s.wouldRun(d) {
		r.replicas = 0
	}
	if w := s.workloads[ObjectOf(d.Key)]; w != nil {
		r.old = w.pods()
	}
	if rollsOut && stopsFirst(d, replicas) {
		r.required = min(r.replicas, countReady(r.old))
	}
	return r
}

// asApplied returns the document of a server with its object from the API, whose template a restart uses.
func (s *Snapshot) asApplied(d manifest.Document) manifest.Document {
	if obj, ok := s.Object(ObjectOf(d.Key)).(runtime.Object); ok {
		d.Object = obj
	}
	return d
}

// ServingServers returns the servers in the API that have a ready pod. Their documents have only Key and Object.
func (s *Snapshot) ServingServers() []manifest.Document {
	var docs []manifest.Document
	for object := range s.workloads {
		key := manifest.Key{Group: appsv1.GroupName, Kind: object.Kind, Namespace: object.Namespace, Name: object.Name}
		if IsServer(key) && s.HasReadyPod(key) {
			docs = append(docs, s.asApplied(manifest.Document{Key: key}))
		}
	}
	return docs
}

// isRenamed reports whether an added server continues a removed one, because it has its name or one of its images.
func isRenamed(removed, added manifest.Document) bool {
	return removed.Key.Name == added.Key.Name || slices.ContainsFunc(ImagesOf(removed), func(old Image) bool {
		return slices.ContainsFunc(ImagesOf(added), func(image Image) bool {
			return poddata.Repository(image.Container.Image) == poddata.Repository(old.Container.Image)
		})
	})
}

// stopsFirst reports whether the rollout of a server stops an old pod before a new one is ready.
func stopsFirst(d manifest.Document, replicas int32) bool {
	isZero := func(value *intstr.IntOrString, roundUp bool) bool {
		n, _ := intstr.GetScaledValueFromIntOrPercent(value, int(replicas), roundUp) // the API rejects an invalid value
		return n == 0
	}
	// The one-writer rule stops the old pod whatever the strategy, unless the data is shared on purpose.
	isOnlyWriter := replicas == 1 && HasData([]manifest.Document{d}) && !declaresSharing(d)

	switch obj := d.Object.(type) {
	case *appsv1.Deployment:
		rolling := obj.Spec.Strategy.RollingUpdate
		recreates := rolling == nil || poddata.DefaultsToRecreate(d.Written) || (len(HostPortsOf(d)) > 0 && poddata.RunsAlone(obj))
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

func declaresSharing(d manifest.Document) bool {
	pod, _ := d.Pod()
	return poddata.DeclaresSharing(d.Meta().GetAnnotations()) || (pod != nil && poddata.DeclaresSharing(pod.Annotations))
}
