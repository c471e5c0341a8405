package apps

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// Declarations returns the long-running workloads of the active revisions, or nil until they are known. It is safe for concurrent use.
func (c *Controller) Declarations() *writers.Declarations { return c.declarations.Load() }

// publishDeclarations must precede the application of a revision, so that its pods are judged by it.
func (c *Controller) publishDeclarations() {
	if !c.adopted {
		return
	}
	all := &writers.Declarations{Workloads: map[workload.Key]writers.Declaration{}, Releases: map[types.NamespacedName]map[string]string{}}
	declare := func(d manifest.Document, release types.NamespacedName, pending bool) {
		if rollout.IsLongRunning(d.Key) {
			all.Workloads[rollout.WorkloadKey(d.Key)] = writers.Declaration{Document: d, Release: release, Pending: pending}
		}
	}

	for _, a := range c.sorted() {
		for _, d := range a.documents() {
			if c.cfg.Charts == nil || !helmchart.IsChart(d) {
				declare(d, types.NamespacedName{}, rollout.IsLongRunning(d.Key) && !a.isSuspended() && !c.cfg.Applier.IsApplied(d))
				continue
			}

			release := helmchart.Release(d)
			all.Releases[release] = d.Meta().GetAnnotations()
			status := c.cfg.Charts.Status(release.String(), a.Active.Charts[release.String()])
			if a.isSuspended() {
				all.Incomplete = all.Incomplete || (status.Progress.Applying && len(status.Objects) == 0)
			} else if status.Progress != (rollout.Progress{}) {
				continue // the objects may be those of another version
			}
			for _, rendered := range status.Objects {
				declare(rendered, release, false)
			}
		}
	}
	c.declarations.Store(all)
}
