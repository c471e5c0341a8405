package notifier

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// confirmAfter is how long after its first sighting a problem must be seen again to be announced.
	// It is shorter than the monitor's period, so that two evaluations suffice.
	confirmAfter = 45 * time.Second
	// A problem has ended when it has been absent for minQuiet. Each return within a day multiplies
	// that time by four, up to maxQuiet, so a cause that flaps soon counts as one problem.
	minQuiet, maxQuiet = 5 * time.Minute, 12 * time.Hour
	recurrenceWindow   = 24 * time.Hour
)

// An event is the beginning or the end of a problem.
type event struct {
	Time     time.Time       `json:"time"`
	Severity health.Severity `json:"severity,omitempty"` // empty for an end
	Text     string          `json:"text"`
}

// An entry is what is remembered of one problem.
type entry struct {
	Subject   string          `json:"subject"`
	Announced health.Severity `json:"announced,omitempty"` // empty before that, and after its end
	Ended     time.Time       `json:"ended,omitzero"`      // of the last episode that was announced
	Returns   int             `json:"returns,omitempty"`

	firstSeen, lastSeen time.Time // zero after a restart
}

func (e *entry) quiet() time.Duration { return min(minQuiet<<(2*min(e.Returns, 4)), maxQuiet) }

// A tracker turns successive lists of problems into events. Its keys are those of health.Key.
type tracker map[string]*entry

// update takes the current problems, and returns what has begun or ended.
func (t tracker) update(problems []health.Problem, now time.Time) (events []event) {
	for _, p := range problems {
		key := p.Key().String()
		if t[key] == nil {
			t[key] = &entry{Subject: subject(p)}
		}
		if severity, ok := t[key].see(p, now); ok {
			events = append(events, event{Time: cmp.Or(p.Since, now), Severity: severity, Text: describe(p)})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(t)) {
		e := t[key]
		e.lastSeen = cmp.Or(e.lastSeen, now) // while the agent was down, the problem was not absent
		if now.Sub(e.lastSeen) < e.quiet() {
			continue
		}
		if e.Announced != "" {
			events = append(events, event{Time: e.lastSeen, Text: e.Subject})
			e.Announced, e.Ended = "", now
		}
		e.firstSeen = time.Time{}
		if now.Sub(e.Ended) > recurrenceWindow {
			delete(t, key)
		}
	}
	return events
}

// see records a sighting, and reports whether it must be announced: once it is confirmed, and again
// if a warning becomes an error.
func (e *entry) see(p health.Problem, now time.Time) (_ health.Severity, announce bool) {
	e.firstSeen, e.lastSeen = cmp.Or(e.firstSeen, now), now
	severity := cmp.Or(p.Severity, health.Error)
	if now.Sub(e.firstSeen) < confirmAfter || e.Announced == severity || e.Announced == health.Error {
		return "", false
	}
	if e.Announced == "" && !e.Ended.IsZero() {
		e.Returns++
	}
	e.Announced = severity
	return severity, true
}
