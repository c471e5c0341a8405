package apps

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Before an application's first revision, none of its pods run that a check could protect. That revision is held
// only if its pods could not get their host ports.

func (p plan) isFirst() bool { return len(p.from.Documents) == 0 }

// mayHarm reports whether the plan of a first revision needs a check.
func (p plan) mayHarm(cluster *rollout.Cluster) bool {
	return !rollout.SkipsPreflight(p.to.Documents) && cluster.NeedsPorts(rollout.Edit{After: p.to.Documents})
}

// evaluateFirst is evaluate for a first revision. It renders no chart.
func (c *Controller) evaluateFirst(ctx context.Context, p plan) plan {
	var err error
	if p.problems, err = c.cfg.Cluster.CheckPorts(ctx, rollout.Edit{After: p.to.Documents, Stopped: p.stopped}); err != nil {
		p.problems = []manifest.Problem{errorProblem(p.to.Documents[0], err)}
	}
	return p
}
