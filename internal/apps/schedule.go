package apps

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// A round visits only the applications that are due, so its cost follows what has changed. Whoever changes an
// application outside its visit, or a fact that it depends on, must call invalidate.

// A schedule says when an application is visited next. The zero value is due.
type schedule struct {
	// isCurrent is set from the start of a visit until something changes.
	isCurrent bool
	// visitAt is the earliest deadline that the last visit has set, or zero.
	visitAt time.Time
}

// invalidate makes the next round visit the application. It does not request a round.
func (s *schedule) invalidate() { s.isCurrent = false }

// wakeAt requests a visit at t at the latest, unless t is zero.
func (s *schedule) wakeAt(t time.Time) { s.visitAt = earliest(s.visitAt, t) }

// isDue reports whether a round must visit the application. The goroutine of a command or a search does not say
// whose it is when it requests a round, so those make an application due while they last.
func (a *application) isDue() bool {
	awaitsPlanMove := a.forward.state() == revision.CheckPassed
	hasWork := a.request != nil || a.stop != nil || a.search.running != nil || a.comparison != nil || awaitsPlanMove
	return !a.isCurrent || hasWork || hasPassed(a.visitAt) || a.isObservationDue()
}

// isObservationDue is also true shortly before the time, so that observations share the snapshot of one round.
func (a *application) isObservationDue() bool {
	return !a.observeAt.IsZero() && time.Until(a.observeAt) <= rollout.PollInterval/2
}

func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// earliest ignores a time that is zero.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}
