package apps

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// Before an application's first revision, none of its pods run that a check could protect. That revision is held
// only if its pods could not get their host ports.

func (p plan) isFirst() bool { return len(p.from.Documents) == 0 }

// mayHarm reports whether the plan of a first revision needs a check.
func (p plan) mayHarm(cluster *rollout.Cluster) bool {
	return !rollout.SkipsPreflight(p.to.Documents) && len(cluster.AddedPorts(rollout.Edit{After: p.to.Documents})) > 0
}

// evaluateFirst is evaluate for a first revision. It renders no chart.
func (c *Controller) evaluateFirst(ctx context.Context, p plan) plan {
	return c.checkPorts(ctx, p, rollout.Edit{After: p.to.Documents})
}
