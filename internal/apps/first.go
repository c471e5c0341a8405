package apps

import (
	"cmp"
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Before an application's first revision, none of its pods run that a check could protect. That revision can harm
// only another application, by running a copy of its workload on its data, or by taking its port.

func (p plan) isFirst() bool { return len(p.from.Documents) == 0 }

// knownObjects returns the documents of a first revision, and the objects of its charts if they have been rendered.
func (p plan) knownObjects() []manifest.Document {
	return slices.Concat(p.to.Documents, p.firstObjects)
}

// mayHarm reports whether the plan of a first revision needs a check.
func (p plan) mayHarm(cluster *rollout.Cluster, others []manifest.Document) bool {
	edit := rollout.Edit{After: p.knownObjects(), Others: others}
	return !rollout.SkipsPreflight(p.to.Documents) && (len(p.relatives) > 0 || edit.MayCopy() || cluster.NeedsPorts(edit))
}

// relativesOf returns the active revisions that install one of the charts among docs.
func (c *Controller) relativesOf(docs []manifest.Document) []helmchart.Version {
	var relatives []helmchart.Version
	for _, other := range c.sorted() {
		if c.cfg.Charts != nil && helmchart.ShareChart(other.documents(), docs) {
			relatives = append(relatives, versionOf(other.Active))
		}
	}
	return relatives
}

// evaluateFirst is evaluate for a first revision. It renders the charts only if a relative has state to protect.
func (c *Controller) evaluateFirst(ctx context.Context, p plan, others []manifest.Document) plan {
	// Just after the agent's start, others lacks the objects of releases.
	var related []manifest.Document
	for _, relative := range p.relatives {
		stored, problem := c.cfg.Charts.Render(ctx, relative, helmchart.Version{})
		if problem != nil {
			return p.withFetchProblem(problem)
		}
		related = append(related, stored.Before...)
	}
	hasState, err := c.cfg.Cluster.HasState(ctx, related)
	if err != nil {
		return p.withFetchProblem(new(errorProblem(p.to.Documents[0], err)))
	}

	if hasState && p.firstObjects == nil {
		rendered, problem := c.cfg.Charts.Render(ctx, helmchart.Version{}, versionOf(&p.to))
		if problem != nil {
			return p.withFetchProblem(problem)
		}
		p.firstObjects = rendered.After
	}

	edit := rollout.Edit{After: p.knownObjects(), Others: slices.Concat(others, related), Stopped: p.stopped, Rendered: sets.New[manifest.Key]()}
	for _, d := range (rollout.Edit{Before: p.to.Documents, After: p.firstObjects}).Added() {
		edit.Rendered.Insert(d.Key)
	}
	copies, errCopies := c.cfg.Cluster.CheckCopies(ctx, edit)
	conflicts, errPorts := c.cfg.Cluster.CheckPorts(ctx, edit)
	p.problems = slices.Concat(copies, conflicts)
	if err := cmp.Or(errCopies, errPorts); err != nil {
		p.problems = []manifest.Problem{errorProblem(p.to.Documents[0], err)}
	}
	return p
}
