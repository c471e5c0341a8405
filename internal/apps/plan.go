package apps

import (
	"cmp"
	"maps"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A plan is a step from the active revision to another. Suppose that the owner edits the image of db from postgres:16
// to postgres:17. The plan then has revision 4 as from, and the edited files as to. Its [check] renders the charts,
// pulls the image, and adds the image's digest to to. If all checks pass, to becomes revision 5.
//
// Each attempt at the checks runs in a goroutine. It works on a copy of the plan, which shares nothing mutable with the
// record, and returns that copy with a new [result].
type plan struct {
	planRequest
	planProgress
}

// A planRequest is what a change asks for. No attempt alters it.
type planRequest struct {
	application string
	// from is the active revision, or zero before the first.
	from revision.Revision

	// exact is set for a rollback, a restart or a retry. These run the very images that the revision had, so no tag is
	// resolved again, even if its pull policy is Always.
	exact bool
	// refresh are the tags to resolve again whatever their pull policy, as for "holdfast update".
	refresh []string
	// resolvesRanges is set if the ranges of the charts' versions are resolved again too.
	resolvesRanges bool
	// dryRun is set if the registry is only queried for the digests of those tags, and nothing is pulled.
	dryRun bool
	// rejected is [revision.Record.RejectedImages], or nil if the owner wants to try those images again. If a tag
	// resolves to such a digest, the plan keeps the digest of the active revision.
	rejected map[string][]string
	// fallbackPins are the digests of the last good revision. They are kept instead if the active revision has none yet.
	fallbackPins revision.Pins

	// undoes is set if the files equal the last good revision again, while a later revision is on trial or has failed.
	undoes bool
	// wasGood is set if any good revision in the history had the same files; see [preflight.Request.Restores].
	wasGood bool
	// givesUpData is set if the files have a new value of [rollout.WithoutDataAnnotation].
	givesUpData bool
}

// A planProgress is what one attempt passes on to the next.
type planProgress struct {
	// to is the next revision. The attempts add the digests of its images, and the data that it leaves behind.
	to revision.Revision
	// edit has the objects before and after the step, including those that charts render.
	edit rollout.Edit
	// rendered is set once edit is complete, and pulled once the images are on the node. An edit that stays held is
	// checked every few seconds, and these steps are too costly to repeat.
	rendered, pulled bool
	// skipped are the digests that tags have resolved to, but that were rejected. "holdfast update" lists them.
	skipped revision.Pins
	// chartUpdates are the ranges that have a new version.
	chartUpdates []control.ImageUpdate

	// withoutData is set if the owner has run "holdfast start --without-data" for these files.
	withoutData bool
	// vacated is [datacheck.Result.Vacated]: a directory of the active revision is gone, so that must not start either.
	vacated bool
}

// newPlan returns the unchecked plan from the active revision to another.
func (a *application) newPlan(to revision.Revision) plan {
	p := plan{planRequest{application: a.name}, planProgress{to: to}}
	if a.Active != nil {
		p.from = *a.Active
	}
	return p
}

func (p plan) isFirst() bool { return len(p.from.Documents) == 0 }

// movesPins reports whether a rendered plan between equal files changes an image or the version of a chart.
func (p plan) movesPins() bool {
	return len(p.edit.Repinned) > 0 || !maps.Equal(p.from.Charts, p.to.Charts)
}

// startsFrom reports whether a plan was made while a revision was active.
func (p plan) startsFrom(r *revision.Revision) bool {
	return r.Number == p.from.Number && r.Digest() == p.from.Digest()
}

// planChange returns the unchecked plan of a change.
func (c *Controller) planChange(a *application, change revision.Change) (plan, error) {
	if a.Active == nil {
		p := a.newPlan(*a.desired)
		p.pulled = c.input.isNeededByOthers(a.name)
		return p, nil
	}

	switch change {
	case revision.Imported:
		p := planImages(a, a.Imported)
		p.rejected = a.RejectedImages
		return p, nil
	case revision.Retried:
		failed, err := a.Numbered(a.Rollback.Number).Parsed(c.cfg.Parser)
		if err != nil {
			return plan{}, err
		}
		p := a.newPlan(*failed)
		p.exact = true
		return p, nil
	case revision.Updated, revision.Restarted:
		return a.request.plan(a), nil
	case revision.Repulled:
		return planRepull(a, a.repulled), nil
	default:
		return planEdit(a), nil
	}
}

// planEdit returns the unchecked plan that applies the source.
func planEdit(a *application) plan {
	p := a.newPlan(*a.desired)
	p.refresh = a.Imported
	p.wasGood = a.WasGood(a.desired)
	p.givesUpData = a.HasNewValue(rollout.WithoutDataAnnotation, a.desired.Documents)
	p.to.Pins = a.Active.Pins
	p.to.Charts = helmchart.KeepPins(versionOf(a.desired), versionOf(cmp.Or(a.Fallback, a.Active)), versionOf(a.Active))
	if !a.HasNewValue(rollout.RetryAnnotation, a.desired.Documents) {
		p.rejected = a.RejectedImages
	}
	if a.Fallback != nil {
		p.fallbackPins = a.Fallback.Pins
	}
	if a.Fallback != nil && a.Fallback.Digest() == p.to.Digest() {
		p.to.Pins = a.Fallback.Pins
		p.to.Restored = true
		p.exact = true
		p.undoes = true
		p.to.Charts = a.Fallback.Charts
		if a.HasUpdateOnTrial() && a.Trial.DataRisk() != "" {
			// The owner has not undone the update, and the older images may be unable to read the data.
			p.to.Charts = helmchart.KeepPins(versionOf(a.Fallback), versionOf(a.Active))
			p.to.Pins = merged(p.to.Pins, nil)
			for id, digests := range a.Active.Pins {
				p.to.Pins[id] = merged(p.to.Pins[id], digests)
			}
		}
	}
	return p
}

// planImages returns the unchecked plan of a revision that resolves some tags of the active revision again.
func planImages(a *application, tags []string) plan {
	from := a.Active
	p := a.newPlan(revision.Revision{Commit: from.Commit, Documents: from.Documents, Charts: from.Charts, Pins: from.Pins, Restored: from.Restored})
	p.to.LeftBehind = from.LeftBehind
	p.refresh = tags
	return p
}

// planReturn returns the unchecked plan of a rollback. It takes no object back from another application.
func (c *Controller) planReturn(a *application, good *revision.Revision) plan {
	p := a.newPlan(*good)
	p.exact = true
	p.to.Restored = true
	p.to.Documents = slices.DeleteFunc(rollout.Restore(good.Documents, a.Active.Documents), func(d manifest.Document) bool {
		return cmp.Or(c.input.owners[d.Key], a.name) != a.name
	})
	p.to.Charts = chartsOf(p.to.Documents, good.Charts)
	for _, d := range (rollout.Edit{Before: a.Active.Documents, After: p.to.Documents}).Removed() {
		if a.Received[d.Key.String()] >= good.Number {
			copyDocument(&p.to, a.Active, d)
		}
	}
	return p
}
