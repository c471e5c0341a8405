package applier

import (
	"bytes"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// progress is the result of the last reconcile, for other goroutines.
type progress struct {
	problems []manifest.Problem
	// accepted contains the accepted text of each document, by the document's own key.
	accepted map[manifest.Key][]byte
	frozen   sets.Set[manifest.Key]

	// These are the fields desired, autoscaled and catalog of the round.
	documents  map[manifest.Key]manifest.Document
	autoscaled map[manifest.Key]bool
	catalog    catalog
}

// publishProgress records the result of a round.
func (a *Applier) publishProgress(r *round) {
	p := &progress{
		problems: r.problems, frozen: r.frozen, accepted: make(map[manifest.Key][]byte, len(a.accepted.docs)),
		documents: r.desired, autoscaled: r.autoscaled, catalog: r.catalog,
	}
	for _, d := range a.accepted.docs {
		p.accepted[d.Key] = d.Written
	}
	a.progress.Store(p)
	a.reconciled.Notify()
}

// Reconciled fires after each reconcile. It is for one receiver.
func (a *Applier) Reconciled() <-chan struct{} { return a.reconciled }

// IsApplied reports whether the API server has accepted this version of a document.
func (a *Applier) IsApplied(d manifest.Document) bool {
	p := a.progress.Load()
	return p != nil && bytes.Equal(p.accepted[d.Key], d.Written)
}

// IsFrozen reports whether the last reconcile has skipped an object because of [Desired.Frozen].
func (a *Applier) IsFrozen(key manifest.Key) bool {
	p := a.progress.Load()
	return p != nil && p.frozen.Has(key)
}

// Rejection returns why the last reconcile could not apply a document, if it has tried.
func (a *Applier) Rejection(d manifest.Document) (manifest.Problem, bool) {
	if p := a.progress.Load(); p != nil {
		for _, problem := range p.problems {
			if problem.File == d.File && problem.Object.Kind == d.Key.Kind && problem.Object.Name == d.Key.Name {
				return problem, true
			}
		}
	}
	return manifest.Problem{}, false
}
