package revision

import (
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// LastGood returns the good revision that ran before the active one, or else the newest earlier one, or nil.
func (r *Record) LastGood() *Revision {
	if r.Fallback != nil && !r.IsRestarting() {
		return r.Fallback
	}
	if previous := r.Numbered(r.Active.Previous); previous != nil && previous.Outcome == Good {
		return previous
	}
	if earlier := r.earlierGood(); len(earlier) > 0 {
		return earlier[len(earlier)-1]
	}
	return nil
}

func (r *Record) earlierGood() []*Revision {
	return slices.DeleteFunc(slices.Clone(r.History), func(entry *Revision) bool { return entry.Outcome != Good || entry.Number >= r.Active.Number })
}

// HasUpdateOnTrial reports whether one of the revisions since Fallback has changed nothing but images.
func (r *Record) HasUpdateOnTrial() bool {
	later := r.Active
	for _, entry := range slices.Backward(r.History) {
		if entry.Number >= later.Number {
			continue
		}
		if entry.Outcome == Good || entry.Outcome == RolledBack {
			break
		}
		if entry.Digest() == later.Digest() {
			return true
		}
		later = entry
	}
	return later.Digest() == r.Fallback.Digest()
}

// Target returns the revision to which the owner returns by naming a number, or 0 to undo the last change.
// application is the name that remedies use.
func (r *Record) Target(application string, number int, f Facts) (*Revision, error) {
	switch entry := r.Numbered(number); {
	case number == 0:
		return r.beforeLastChange(application, f)
	case entry == nil:
		return nil, fmt.Errorf("it has no revision %d; see %q", number, shellword.Command("holdfast history", application))
	case number == r.Active.Number:
		return nil, fmt.Errorf("nothing to roll back: revision %d is applied", number)
	case r.Fallback != nil && number == r.Fallback.Number:
		return r.Fallback, nil
	case entry.Outcome != Good:
		return nil, fmt.Errorf("revision %d was never good; to try it again, put it into the files", number)
	default:
		return entry, nil
	}
}

// beforeLastChange returns the revision that ran before the last change. It never guesses, because an older
// version may damage the data of a newer one.
func (r *Record) beforeLastChange(application string, f Facts) (*Revision, error) {
	remedy := fmt.Sprintf("to leave it, name a revision that %q lists", shellword.Command("holdfast history", application))
	changedLater := slices.IndexFunc(r.Merges, func(m Merge) bool { return m.ChangedAt.After(r.Active.Time) })
	good := r.LastGood()
	isUnproven := r.Fallback != nil && !r.IsRestarting()
	f.Requested = NoChange

	switch {
	case isUnproven && !r.Trial.Healthy:
		return good, nil
	case f.Source == "" || r.Change(f) == Edited:
		return nil, fmt.Errorf("nothing to roll back: the last change of its files is held or still being checked, so correct or undo it there; it is at revision %d; %s", r.Active.Number, remedy)
	case isUnproven:
		return good, nil
	case changedLater >= 0:
		return nil, fmt.Errorf("the last change was one of application %s, whose history ended when its files moved here, so undo that change in the files; "+
			"it is at revision %d; %s", r.Merges[changedLater].Application, r.Active.Number, remedy)
	case r.Active.Number != r.History[len(r.History)-1].Number:
		return nil, fmt.Errorf("nothing to roll back: it is rolled back already, to revision %d; %s", r.Active.Number, remedy)
	case good == nil:
		return nil, errors.New("nothing to roll back: no earlier revision was good")
	case good.Number == r.Active.Previous, r.Active.Previous == 0 && len(r.earlierGood()) == 1:
		return good, nil
	default:
		return nil, fmt.Errorf("the history does not show what ran before revision %d; %s", r.Active.Number, remedy)
	}
}
