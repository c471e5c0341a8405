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

// An inheritance is what the node knows without records: after an upgrade, or the loss of its state file.
type inheritance struct {
	// applied are the documents in the API, and good the last good versions of the files in edits.
	applied, good []manifest.Document
	edits         map[string]fileEdit
	releases      map[string]helmchart.Past
}

// adopt creates the records of what is applied already. It changes no object.
func (c *Controller) adopt(ctx context.Context) (err error) {
	var past inheritance
	hasChart := func(app grouping.Application) bool { return slices.ContainsFunc(app.Documents, helmchart.IsChart) }
	if c.cfg.Charts != nil && slices.ContainsFunc(c.input.applications, hasChart) {
		if past.releases, err = c.cfg.Charts.Pasts(ctx); err != nil {
			return err
		}
	}
	if err := c.readInheritance(&past); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Log.Warn("cannot restore the applied manifests", "err", err)
	}

	for _, a := range c.sorted() {
		if err := c.readSource(ctx, a); err != nil {
			return err
		}
		if err := c.adoptApplication(ctx, a, past); err != nil {
			return err
		}
	}
	c.store.SetInherited(nil) // without records, no release has held an edit by the former rules
	c.adopted = true
	return nil
}

func (c *Controller) readInheritance(past *inheritance) (err error) {
	if past.applied, err = applier.Accepted(c.cfg.AppliedFile, c.cfg.Parser); err != nil {
		return err
	}
	return c.readEdits(past)
}

// A legacy is the part of an inheritance that belongs to one application.
type legacy struct {
	applied, good revision.Revision
	// rollback is set if the source has been rolled back, and ran if the applied version may have changed data.
	rollback *revision.Rollback
	ran      string
}

func (c *Controller) adoptApplication(ctx context.Context, a *application, past inheritance) error {
	if a.source == nil {
		return nil
	}
	a.Record = &revision.Record{} // an earlier attempt may have failed halfway
	l := past.filesOf(a, c.input)
	l.addReleases(a, past.releases)
	if len(l.applied.Documents) == 0 {
		return nil
	}
	if len(l.good.Documents) == 0 {
		l.good = l.applied
	}
	if l.applied.Digest() == a.desired.Digest() {
		l.applied.Commit = a.desired.Commit
		l.rollback = nil
	}

	l.good.Describe(l.good.Documents)
	a.Apply(&l.good, nil, time.Now())
	a.Accept()
	a.Rollback = l.rollback
	if l.good.Digest() == l.applied.Digest() {
		a.Active.Commit = l.applied.Commit
		return nil
	}

	// The applied version has not proved itself, so its trial begins again.
	p := a.newPlan(l.applied)
	p.to.Restored = true // both versions of a chart are in Helm's history
	if err := c.render(ctx, &p); err != nil {
		l.ran = "it is unknown whether data has changed"
	}
	s, err := c.cfg.Cluster.Snapshot(ctx)
	if err != nil {
		return err
	}
	trial, err := c.cfg.Cluster.Begin(ctx, p.edit, &rollout.Trial{Ran: l.ran}, s)
	if err != nil {
		return err
	}
	trial.Backdate()
	p.to.Restored = false
	a.Apply(&p.to, trial, time.Now())
	return nil
}

// filesOf returns the legacy of an application's plain documents.
func (past inheritance) filesOf(a *application, in *input) legacy {
	var l legacy
	for _, d := range past.applied {
		if past.ownerOf(d, in) != a.name {
			continue
		}
		l.applied.Documents = append(l.applied.Documents, d)

		edit := past.edits[d.File]
		if edit.Trial == nil || edit.Trial.RolledBack {
			l.good.Documents = append(l.good.Documents, d)
		}
	}
	l.addEdits(a, past, in)
	return l
}

// addReleases adds the application's charts. Their earlier documents are lost, but a release needs only a
// digest to stay as it is, or to return to a revision in Helm's history.
func (l *legacy) addReleases(a *application, releases map[string]helmchart.Past) {
	l.applied.Charts = map[string]string{}
	l.good.Charts = map[string]string{}
	installed := false
	for release, desired := range a.desired.Charts {
		past, exists := releases[release]
		installed = installed || exists
		l.applied.Charts[release] = cmp.Or(past.Applied, desired)
		l.good.Charts[release] = cmp.Or(past.Good, past.Applied, desired)
		if past.RolledBack != "" && past.RolledBack == desired {
			l.rollback = &revision.Rollback{Source: a.desired.Digest(), Failure: &past.Failure}
		}
	}

	if installed || (len(l.applied.Documents) > 0 && len(a.desired.Charts) > 0) {
		charts, _ := helmchart.Split(a.desired.Documents)
		l.applied.Documents = append(l.applied.Documents, charts...)
		l.good.Documents = append(l.good.Documents, charts...)
	}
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
