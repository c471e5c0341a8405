package apps

import (
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
)

// A revision that starts pods is saved before it is published, and a save writes the records of all applications. If a
// commit edits 100 applications, a save for each would write 10,000 records.
//
// So only the first edit of a round has a save of its own, which shows that the disk accepts writes. The other edits
// share the save that precedes the round's publication. If that save fails, they are withdrawn, and are checked again.

// A sharedSave is the state of that rule in one round.
type sharedSave struct {
	// isOpen is set once a revision has been saved.
	isOpen bool
	// before has the previous record of each application whose new revision has not been saved.
	before map[*application]revision.Record
}

// saveRevision saves the revision that a plan has just made active, or leaves that to the end of the round. After an
// error, the application has its previous record again.
func (c *Controller) saveRevision(a *application, p plan, before revision.Record) error {
	if c.shared.isOpen && a.mayShareSave(p) {
		c.shared.before[a] = before
		return nil
	}
	if err := c.save(); err != nil {
		*a.Record = before
		return err
	}
	c.shared = sharedSave{isOpen: true, before: map[*application]revision.Record{}}
	return nil
}

// mayShareSave reports whether a change has no effect before the round's publication, so that it can be withdrawn.
func (a *application) mayShareSave(p plan) bool {
	movesData := len(a.forward.result.Data.Verified) > 0 || len(a.StoppedForMove) > 0
	return a.forward.change == revision.Edited && a.run == following && !movesData && len(p.edit.Repinned) == 0
}

// saveRound saves the records at the end of a round.
func (c *Controller) saveRound() error {
	err := c.save()
	for a, before := range c.shared.before { // A successful save has left none.
		*a.Record = before
		a.growing = nil
		a.onActivated()
		a.invalidate()
	}
	c.shared = sharedSave{}
	return err
}
