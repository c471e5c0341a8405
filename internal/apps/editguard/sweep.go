package editguard

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// sweep deletes the pods and Jobs of abandoned revisions, which would block a rollout. See [rollout.Sweeper].
// It runs whenever the applier has received new documents, and is repeated until no such pod or Job is left.
func (r *round) sweep(ctx context.Context) error {
	if !r.sweepDue || !r.cfg.Applier.Settled() {
		return nil
	}
	docs := r.published.docs
	needsSweep := func(d manifest.Document) bool { return d.Key.Kind == "StatefulSet" || d.Key.Group == "batch" }
	if !slices.ContainsFunc(docs, needsSweep) {
		r.sweepDue = false
		return nil
	}

	// A Job's template is immutable, so the Job must be deleted before its new version can be applied.
	var unapplied []manifest.Edit
	for _, d := range docs {
		if rollout.IsJob(d.Key) && !r.cfg.Applier.IsApplied(d) {
			unapplied = append(unapplied, manifest.Edit{New: d})
		}
	}

	rejected, err := r.cfg.Cluster.DryRun(ctx, unapplied)
	if err != nil {
		return err
	}

	scope := rollout.Scope{Owns: func(kind string, obj metav1.Object) bool {
		object := health.Object{Kind: kind, Namespace: obj.GetNamespace(), Name: obj.GetName()}
		return slices.ContainsFunc(docs, func(d manifest.Document) bool { return needsSweep(d) && rollout.ObjectOf(d.Key) == object })
	}}
	for _, rejection := range rejected {
		if rejection.Immutable {
			scope.Superseded = append(scope.Superseded, rejection.Key)
		}
	}

	r.sweepDue, err = r.sweeper.Sweep(ctx, scope)
	if r.sweepDue {
		r.wakeAfter(r.backoff)
	}
	return err
}
