package apps

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// adopt creates the records of what is applied already, if their file is missing or damaged. It changes no object.
func (c *Controller) adopt(ctx context.Context) (err error) {
	var releases map[string]helmchart.Past
	hasChart := func(app grouping.Application) bool { return slices.ContainsFunc(app.Documents, helmchart.IsChart) }
	if c.cfg.Charts != nil && slices.ContainsFunc(c.input.applications, hasChart) {
		if releases, err = c.cfg.Charts.Pasts(ctx); err != nil {
			return err
		}
	}
	documents, err := applier.Accepted(c.cfg.AppliedFile, c.cfg.Parser)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Log.Warn("cannot restore the applied manifests", "err", err)
	}

	for _, a := range c.sorted() {
		if err := c.readSource(ctx, a); err != nil {
			return err
		}
		if a.source == nil {
			continue
		}
		applied, good := c.appliedVersions(a, documents, releases)
		if err := c.adoptApplication(ctx, a, applied, good); err != nil {
			return err
		}
	}
	c.adopted = true
	return nil
}

// appliedVersions returns the version of an application that is in the API, and the last version that has worked.
// They differ only in their charts, because only Helm keeps a history.
func (c *Controller) appliedVersions(a *application, documents []manifest.Document, releases map[string]helmchart.Past) (applied, good revision.Revision) {
	for _, d := range documents {
		if c.input.ownerOf(d) == a.name {
			applied.Documents = append(applied.Documents, d)
		}
	}

	// The earlier documents of charts are lost, but a release needs only a digest to stay as it is, or to return to
	// a revision in Helm's history.
	applied.Charts = map[string]string{}
	good.Charts = map[string]string{}
	installed := false
	for release, desired := range a.desired.Charts {
		past, exists := releases[release]
		installed = installed || exists
		applied.Charts[release] = cmp.Or(past.Applied, desired)
		good.Charts[release] = cmp.Or(past.Good, past.Applied, desired)
	}
	if installed || (len(applied.Documents) > 0 && len(a.desired.Charts) > 0) {
		charts, _ := helmchart.Split(a.desired.Documents)
		applied.Documents = append(applied.Documents, charts...)
	}

	good.Documents = slices.Clone(applied.Documents)
	return applied, good
}

// adoptApplication creates the record of an application from the results of [Controller.appliedVersions].
func (c *Controller) adoptApplication(ctx context.Context, a *application, applied, good revision.Revision) error {
	a.Record = &revision.Record{} // an earlier attempt may have failed halfway
	if len(applied.Documents) == 0 {
		return nil
	}
	if applied.Digest() == a.desired.Digest() {
		applied.Commit = a.desired.Commit
	}

	good.Describe(good.Documents)
	a.Apply(&good, nil, time.Now())
	a.Accept()
	if good.Digest() == applied.Digest() {
		a.Active.Commit = applied.Commit
		return nil
	}

	// The applied version has not proved itself, so its trial begins again.
	p := a.newPlan(applied)
	p.to.Restored = true // both versions of a chart are in Helm's history
	var earlier rollout.Trial
	if err := c.render(ctx, &p); err != nil {
		earlier.Ran = "it is unknown whether data has changed"
	}
	s, err := c.cfg.Cluster.Snapshot(ctx)
	if err != nil {
		return err
	}
	trial, err := c.cfg.Cluster.Begin(ctx, p.edit, &earlier, s)
	if err != nil {
		return err
	}
	trial.Backdate()
	p.to.Restored = false
	a.Apply(&p.to, trial, time.Now())
	return nil
}

// ownerOf returns the application that defines an applied document, or else the first that has its file, or "".
func (in *input) ownerOf(d manifest.Document) string {
	if owner := in.owners[d.Key]; owner != "" {
		return owner
	}
	for _, app := range in.applications {
		if filesOf(app.Documents).Has(d.File) {
			return app.Name
		}
	}
	return ""
}
