package apps

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// editsFile is the state file of 0.4.0, which watched each file by itself.
type editsFile struct {
	Files map[string]fileEdit `json:"files"`
	// Documents are the last good versions of the files.
	Documents []manifest.Saved `json:"documents"`
}

// A fileEdit is an edit that 0.4.0 has applied, if it has a trial.
type fileEdit struct {
	Digest string `json:"digest"`
	Trial  *struct {
		Storage    string           `json:"storage"`
		Started    bool             `json:"started"`
		Failure    *rollout.Failure `json:"failure"`
		RolledBack bool             `json:"rolledBack"`
	} `json:"trial"`
}

func (c *Controller) editsPath() string { return filepath.Join(c.cfg.StateDir, "edits.json") }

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
	file, err := keyring.LoadState[editsFile](c.editsPath(), 1)
	if err != nil {
		return err
	}

	for _, saved := range file.Documents {
		d, err := c.cfg.Parser.Restore(saved.File, saved.Line, saved.Written)
		if err != nil {
			return err
		}
		past.good = append(past.good, d)
	}
	past.edits = file.Files
	return nil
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
		switch {
		case edit.Trial == nil:
		case edit.Trial.RolledBack && past.isUnedited(d.File, in):
			l.rollback = &revision.Rollback{Source: a.desired.Digest(), Failure: edit.Trial.Failure}
		case !edit.Trial.RolledBack && edit.Trial.Started && edit.Trial.Storage != "":
			l.ran = "the new version may have changed the data in " + edit.Trial.Storage
		}
	}

	for _, d := range past.good {
		_, isKnown := rollout.Find(l.good.Documents, d.Key)
		if trial := past.edits[d.File].Trial; trial != nil && !trial.RolledBack && !isKnown && past.ownerOf(d, in) == a.name {
			l.good.Documents = append(l.good.Documents, d)
		}
	}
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

// sourceOf returns the present documents of what 0.4.0 counted as one file. A kustomization that gathers
// directories has been split since.
func (past inheritance) sourceOf(file string, in *input) []manifest.Document {
	var docs []manifest.Document
	files := sets.New(file)
	for _, app := range in.applications {
		for _, d := range app.Documents {
			if old, _ := rollout.Find(past.applied, d.Key); old.File == file {
				files.Insert(d.File)
			}
		}
		docs = append(docs, app.Documents...)
	}
	return slices.DeleteFunc(docs, func(d manifest.Document) bool { return !files.Has(d.File) || helmchart.IsDocument(d) })
}

// isUnedited reports whether a file still has the version that 0.4.0 applied last.
func (past inheritance) isUnedited(file string, in *input) bool {
	source := revision.Revision{Documents: past.sourceOf(file, in)}
	return source.Digest() == past.edits[file].Digest
}

// ownerOf returns the application of an old document, or "". What an open edit renames belongs with its successor.
func (past inheritance) ownerOf(d manifest.Document, in *input) string {
	if _, open := past.edits[d.File]; open && in.owners[d.Key] == "" {
		before := past.applied
		if _, isApplied := rollout.Find(before, d.Key); !isApplied {
			before = past.good
		}
		for _, added := range (rollout.Edit{Before: before, After: past.sourceOf(d.File, in)}).Added() {
			if added.Key.Kind == d.Key.Kind {
				return in.owners[added.Key]
			}
		}
	}
	return in.ownerOf(d)
}

// dropEdits removes the state file of 0.4.0 once none of its edits can be open. Until then, that release
// needs the file if its programs are put back.
func (c *Controller) dropEdits() error {
	for _, a := range c.apps {
		if a.Trial != nil || a.Rollback != nil || a.forward != nil {
			return nil
		}
	}
	if _, err := os.Lstat(c.editsPath()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return os.Remove(c.editsPath())
}
