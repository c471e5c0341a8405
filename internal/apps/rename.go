package apps

import (
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// If one application is removed and another added on the same port, claim or programs, the node guesses that this is
// a rename; see [match]. That protects the data of a renamed application. But the owner may have replaced it with an
// unrelated one, so each message about the change names the guess.

// noteMatch records that a source continues an application.
func (a *application) noteMatch(source grouping.Application, isGuess bool) {
	switch {
	case a.IsRenaming() && source.Name == a.Rename.From:
		a.Rename = nil // the old files are back
	case isGuess && !a.IsRenaming():
		a.Rename = &revision.Rename{From: a.name}
	}
}

// noteRenamed records that an edit has become the active revision.
func (a *application) noteRenamed() {
	if a.Rename != nil && a.Rename.Revision == 0 {
		a.Rename = &revision.Rename{From: a.Rename.From, Revision: a.Active.Number}
	}
}

// withdrawRename undoes the guess when the new files are removed while the old application still runs. If those files
// return, they are a new application.
func (a *application) withdrawRename() {
	if a.IsRenaming() && (a.Rename.Revision == 0 || a.Active.Number < a.Rename.Revision) {
		a.name = a.Rename.From
		a.Rename = nil
		a.Rollback = nil
	}
}

func takenAsRename(r *revision.Rename) string {
	return "taken as a rename of application " + r.From
}

// withRename puts the guess in front of a remedy, which may otherwise copy unrelated data, or restore a deleted application.
func (a *application) withRename(remedy shellword.Remedy) shellword.Remedy {
	switch {
	case !a.IsRenaming():
		return remedy
	case a.Rename.Revision != 0 && a.Active.Number >= a.Rename.Revision:
		return withPreface(shellword.Remedyf("the change is %s (if it is not, do not roll back, which would restore that application)", takenAsRename(a.Rename)), remedy)
	default:
		return withPreface(shellword.Remedyf("the change is %s (if it is not, remove the new files, and add them again once %s is no longer listed)",
			takenAsRename(a.Rename), a.name), remedy)
	}
}
