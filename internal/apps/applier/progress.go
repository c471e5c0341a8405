package applier

import (
	"bytes"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// progress is the result of the last reconcile, for other goroutines.
type progress struct {
	desired *desiredState
	// accepted contains the accepted text of each document, by the document's own key.
	accepted map[manifest.Key][]byte
}

// publishProgress records that desired has been reconciled.
func (a *Applier) publishProgress(desired *desiredState) {
	p := &progress{desired: desired, accepted: make(map[manifest.Key][]byte, len(a.accepted.docs))}
	for _, d := range a.accepted.docs {
		p.accepted[d.Key] = d.Written
	}
	a.progress.Store(p)
	a.reconciled.Notify()
}

// Reconciled fires after each reconcile. It is for one receiver.
func (a *Applier) Reconciled() <-chan struct{} { return a.reconciled }

// Settled reports whether every document of the last Update has been applied or rejected.
func (a *Applier) Settled() bool {
	p := a.progress.Load()
	return p != nil && p.desired == a.desired.Load()
}

// IsApplied reports whether the API server has accepted this version of a document.
func (a *Applier) IsApplied(d manifest.Document) bool {
	p := a.progress.Load()
	return p != nil && bytes.Equal(p.accepted[d.Key], d.Written)
}
