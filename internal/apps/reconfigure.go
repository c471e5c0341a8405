package apps

import (
	"context"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// reconfiguredAnnotation replaces the pods of a workload when only its ConfigMaps or Secrets change. It is in the
// pod template. Its value comes from the record, so a patch that is repeated after a crash has no effect.
const reconfiguredAnnotation = "holdfast.dev/reconfigured-at"

// noteReconfigurations records the workloads, in any application, whose configuration a plan changes. It must be
// called when the plan is activated.
func (c *Controller) noteReconfigurations(ctx context.Context, a *application, p plan) {
	p.edit.Others = c.objectsOfOthers(a)
	all := p.edit.Reconfigure(a.Reconfigurations, p.from.Digest(), time.Now())
	a.Reconfigurations = c.cfg.Cluster.WithoutIdle(ctx, all, p.edit.After)
	rollout.ReadSecrets(ctx, a.Reconfigurations, c.cfg.Cluster.Data)
}

// objectsOfOthers returns the objects of all applications but a.
func (c *Controller) objectsOfOthers(a *application) []manifest.Document {
	var objects []manifest.Document
	for _, other := range c.sorted() {
		if other != a {
			objects = append(objects, other.objects...)
		}
	}
	return objects
}

// reconfigure replaces the pods that have outdated values. The active revision must have been applied. The result
// is Applying while s does not show which pods run that revision.
func (c *Controller) reconfigure(ctx context.Context, a *application, s *rollout.Snapshot) rollout.Progress {
	if len(a.Reconfigurations) == 0 {
		return rollout.Progress{}
	}
	// An object with an immutable field stays frozen until the owner deletes it, so it is not awaited.
	if a.frozen && len(a.forward.immutable()) == 0 {
		return rollout.Progress{Applying: true}
	}
	deferred := sets.New[manifest.Key]()
	for _, other := range c.apps {
		if other.isPaused() || other.run == stopping {
			for _, d := range other.longRunning() {
				deferred.Insert(d.Key)
			}
		}
	}

	changed := rollout.WithoutUnchanged(ctx, a.Reconfigurations, c.cfg.Cluster.Data)
	settlement := rollout.Settle(changed, s, deferred)
	for _, r := range settlement.Replace {
		c.cfg.Log.Info("replacing pods because their configuration has changed", "name", a.name, "object", r.Workload.String())
		c.publishPins()
		err := c.replacePods(ctx, manifest.Document{Key: r.Workload}, reconfiguredAnnotation, r.Time.UTC().Format(time.RFC3339Nano))
		if err != nil && !apierrors.IsNotFound(err) {
			return rollout.Progress{Rejection: &rollout.Failure{Object: rollout.ObjectOf(r.Workload), Message: err.Error()}}
		}
	}
	a.Reconfigurations = settlement.Remaining
	return rollout.Progress{Applying: settlement.Waiting || len(settlement.Replace) > 0}
}

// outdatedConfig returns the changes that were applied without replacing pods, and have not been undone.
func (a *application) outdatedConfig() []control.OutdatedConfig {
	var outdated []control.OutdatedConfig
	for _, r := range a.Reconfigurations {
		if len(r.Containers) > 0 && a.Active != nil && r.From != a.Active.Digest() {
			outdated = append(outdated, control.OutdatedConfig{Objects: r.Mounted, Containers: r.Containers})
		}
	}
	return outdated
}
