package apps

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Before an application's first revision, none of its pods run that a check could protect. That revision is held
// only if its pods could not get their host ports.
//
// Its images are downloaded before it is applied, like those of an edit. A failed pull does not hold it, though: the
// application may itself provide the registry, the pull secret, or a webhook that renames the image. If other
// applications need its objects, it is applied at once, and its pods download the images.

// firstRenderTimeout limits the rendering that only finds the images of a first revision. A stalled chart
// repository would otherwise delay the installation, which is what reports it.
const firstRenderTimeout = time.Minute

func (p plan) isFirst() bool { return len(p.from.Documents) == 0 }

// mayHarm reports whether the plan of a first revision needs a check of its ports.
func (p plan) mayHarm(cluster *rollout.Cluster) bool {
	return !rollout.SkipsPreflight(p.to.Documents) && len(cluster.AddedPorts(rollout.Edit{After: p.to.Documents})) > 0
}

// lacksImages reports whether a first revision may have images that it has not tried to download.
func (p plan) lacksImages() bool {
	mayHavePods := func(d manifest.Document) bool { return rollout.IsWorkload(d.Key) || helmchart.IsChart(d) }
	return !p.pulled && !rollout.SkipsPreflight(p.to.Documents) && slices.ContainsFunc(p.to.Documents, mayHavePods)
}

// isNeededByOthers reports whether the files of another application use a namespace or an object that those of a define.
func (c *Controller) isNeededByOthers(a *application) bool {
	isOwn := func(key manifest.Key) bool { return c.input.owners[key] == a.name }
	for _, other := range c.input.applications {
		if other.Name == a.name {
			continue
		}
		for key := range rollout.NeedsOf(other.Documents) {
			if isOwn(key) {
				return true
			}
		}
		if slices.ContainsFunc(other.Documents, func(d manifest.Document) bool { return isOwn(manifest.Key{Kind: "Namespace", Name: d.Key.Namespace}) }) {
			return true
		}
	}
	return false
}

// handOverFirstChecks continues the running checks of the first revisions that new input leaves unchanged, and
// cancels the others. before are the applications of the earlier input; regroup has replaced those without a record.
func (c *Controller) handOverFirstChecks(before []*application) {
	for _, old := range before {
		if old.Active != nil || old.forward.state() != revision.CheckRunning {
			continue
		}
		a := c.apps[old.name]
		isUnchanged := a != nil && a.Active == nil && slices.EqualFunc(old.source.Documents, a.source.Documents, manifest.Document.Equal)
		if isUnchanged && !c.isNeededByOthers(a) {
			a.forward = old.forward
		} else {
			old.dropChecks()
		}
	}
}

// evaluateFirst is evaluate for a first revision.
func (c *Controller) evaluateFirst(ctx context.Context, p plan) plan {
	p = c.checkPorts(ctx, p, rollout.Edit{After: p.to.Documents})
	if len(p.problems) > 0 || !p.lacksImages() {
		return p
	}

	began := time.Now()
	c.prefetchFirst(ctx, p)
	if err := ctx.Err(); err != nil {
		return p.withFetchProblem(new(errorProblem(p.to.Documents[0], err)))
	}
	p.pulled = true
	p.outdated = time.Since(began) > rollout.PollInterval // another application may have taken a port meanwhile
	return p
}

// prefetchFirst downloads the images of a first revision. It pins none of them: the revision may take over a
// workload that exists, whose pods must keep the images that they run.
func (c *Controller) prefetchFirst(ctx context.Context, p plan) {
	p.edit = rollout.Edit{After: p.to.Documents}
	if c.cfg.Charts != nil {
		// A chart may need the application's other objects. The installation reports its problem, if that lasts.
		limited, cancel := context.WithTimeout(ctx, firstRenderTimeout)
		p.edit, _ = c.cfg.Charts.Render(limited, helmchart.Version{}, versionOf(&p.to))
		cancel()
	}

	images, err := c.cfg.Cluster.ImagesToRun(ctx, p.edit.After)
	if err != nil {
		c.cfg.Log.Debug("cannot find the images of a first revision", "name", p.application, "err", err)
	}
	c.prefetch(ctx, &p, append(images, p.edit.HookImages()...))
}
