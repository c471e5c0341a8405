package apps

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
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

// mayHarm reports whether the plan of a first revision needs a check of its ports.
func (p plan) mayHarm(cluster *rollout.Cluster) bool {
	return !rollout.SkipsPreflight(p.to.Documents) && len(cluster.AddedPorts(rollout.Edit{After: p.to.Documents})) > 0
}

// lacksImages reports whether a first revision may have images that it has not tried to download.
func (p plan) lacksImages() bool {
	mayHavePods := func(d manifest.Document) bool { return rollout.IsWorkload(d.Key) || helmchart.IsChart(d) }
	return !p.pulled && !rollout.SkipsPreflight(p.to.Documents) && slices.ContainsFunc(p.to.Documents, mayHavePods)
}

// isNeededByOthers reports whether the files of another application use a namespace or an object that those of
// the named one define.
func (in *input) isNeededByOthers(name string) bool {
	if in.needed == nil {
		in.needed = map[string]bool{}
		for _, user := range in.applications {
			keys := slices.Collect(maps.Keys(rollout.NeedsOf(user.Documents)))
			for _, d := range user.Documents {
				keys = append(keys, manifest.Key{Kind: "Namespace", Name: d.Key.Namespace})
			}
			for _, key := range keys {
				if owner := in.owners[key]; owner != user.Name {
					in.needed[owner] = true
				}
			}
		}
	}
	return in.needed[name]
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
		if isUnchanged && !c.input.isNeededByOthers(a.name) {
			a.forward = old.forward
		} else {
			old.dropChecks()
		}
	}
}

// evaluateFirst is evaluate for a first revision.
func (c *Controller) evaluateFirst(ctx context.Context, p *plan, r preflight.Request) result {
	r.After = p.to.Documents
	found, err := c.cfg.Checks.Check(ctx, r)
	if err != nil {
		return failure(p.to.Documents[0], err)
	}
	if problems := found.Problems(); len(problems) > 0 || !p.lacksImages() {
		return result{Findings: found, problems: problems}
	}

	c.prefetchFirst(ctx, *p)
	if err := ctx.Err(); err != nil {
		return failure(p.to.Documents[0], err)
	}
	p.pulled = true
	return c.evaluateFirst(ctx, p, r) // another application may have taken a port meanwhile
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
