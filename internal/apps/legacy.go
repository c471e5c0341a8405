package apps

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// This file handles what earlier releases have left: records whose Helm releases the chart controller does not know,
// the state file of 0.4.0, and the edits that were pending at an upgrade.

// rememberReleases lets the chart controller remove the Helm releases of a record. Before 0.10.0 that controller
// kept no list of its releases, so it would not know one whose file has been removed around the upgrade.
func (c *Controller) rememberReleases(record *revision.Record) {
	if c.cfg.Charts == nil {
		return
	}
	for _, rev := range slices.Concat(record.History, []*revision.Revision{record.Active}) {
		for release := range rev.Charts {
			c.cfg.Charts.Remember(release)
		}
	}
}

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

// readEdits adds the state file of 0.4.0 to an inheritance.
func (c *Controller) readEdits(past *inheritance) error {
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

// addEdits adds what the edits of 0.4.0 record about the applied documents: a rollback, data that may have changed,
// and the last good versions of the files that are on trial.
func (l *legacy) addEdits(a *application, past inheritance, in *input) {
	for _, d := range l.applied.Documents {
		edit := past.edits[d.File]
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

// An edit is inherited if it was pending when the node was upgraded from 0.6.0 or earlier. Those releases held more
// edits of volumes, replicas and ports, and did not record which. The owner may have forgotten such an edit, so the
// upgrade must not apply it. The store has the digests of the inherited sources, and any change of the files ends that.

// reviewInherited finds the inherited edits after an upgrade, and forgets those whose files have changed.
func (c *Controller) reviewInherited(ctx context.Context) error {
	digests, known := c.store.Inherited()
	if known && len(digests) == 0 {
		return nil
	}

	var pending []string
	for _, a := range c.sorted() {
		if err := c.readSource(ctx, a); err != nil {
			return err
		}
		if a.desired != nil && (known || c.mayBeInherited(a)) {
			pending = append(pending, a.desired.Digest())
		}
	}
	switch {
	case !known:
		c.store.SetInherited(pending)
	case c.input.prune && !c.locked: // otherwise some files may be missing from the input
		c.store.SetInherited(sets.List(sets.New(digests...).Intersection(sets.New(pending...))))
	}
	return nil
}

// mayBeInherited reports whether the earlier release may have been holding the source of an application. Whether
// it could hold an edit of a running application shows only once the charts are rendered, so package preflight decides that.
func (c *Controller) mayBeInherited(a *application) bool {
	docs := a.desired.Documents
	switch {
	case a.run == stopped, rollout.SkipsPreflight(docs):
		return false
	case a.Active != nil:
		return a.Change(revision.Facts{Source: a.desired.Digest()}) == revision.Edited
	}

	// A first revision was held if it was a copy, which needs the chart or the data of another application.
	sharesChart := slices.ContainsFunc(c.sorted(), func(other *application) bool {
		return other != a && helmchart.ShareChart(other.documents(), docs)
	})
	return sharesChart || slices.ContainsFunc(docs, func(d manifest.Document) bool {
		pod, _ := d.Pod()
		return rollout.IsLongRunning(d.Key) && pod != nil && slices.ContainsFunc(poddata.Written(d.Key.Namespace, &pod.Spec), func(l poddata.Location) bool {
			claim, _, _ := l.Claim()
			_, isOwn := rollout.Find(docs, manifest.Key{Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name})
			return !isOwn
		})
	})
}

func (c *Controller) isInherited(source string) bool {
	digests, _ := c.store.Inherited()
	return slices.Contains(digests, source)
}
