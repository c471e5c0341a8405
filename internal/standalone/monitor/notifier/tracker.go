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
	minQuiet         = 5 * time.Minute
	maxQuiet         = 12 * time.Hour
	recurrenceWindow = 24 * time.Hour
)

// An event is the beginning or the end of a problem.
type event struct {
	Time     time.Time       `json:"time"`
	Severity health.Severity `json:"severity,omitempty"` // empty for an end
	Text     string          `json:"text"`
}

// An entry is the tracker's record of one problem.
type entry struct {
	Subject string `json:"subject"`
	// Announced is the severity with which the problem was announced. It is empty before the announcement,
	// and after the problem's end.
	Announced health.Severity `json:"announced,omitempty"`
	// Ended is when the problem last ended after an announcement.
	Ended time.Time `json:"ended,omitzero"`
	// Returns counts how often the problem was announced again after it had ended.
	Returns int `json:"returns,omitempty"`
	// Absent is since when an announced problem has not been seen.
	Absent time.Time `json:"absent,omitzero"`
	// Incident means that the problem reports a single moment, so its end is not announced.
	Incident bool `json:"incident,omitempty"`

	firstSeen, lastSeen time.Time // zero after a restart
}

// quietPeriod returns how long the problem must be absent before it counts as ended.
func (e *entry) quietPeriod() time.Duration {
	returns := min(e.Returns, 4)
	return min(minQuiet<<(2*returns), maxQuiet)
}

// A tracker turns successive lists of problems into events. Its keys are health.Key values as strings.
type tracker map[string]*entry

// update records the current problems. It returns an event for each problem that has begun or ended,
// and whether the tracker must be stored.
func (t tracker) update(problems []health.Problem, now time.Time) (events []event, changed bool) {
	for _, p := range problems {
		key := p.Key().String()
		e := t[key]
		if p.Silenced {
			// A silenced problem has not ended, so its entry is deleted without a message.
			if e != nil && e.Announced != "" {
				changed = true
			}
			delete(t, key)
			continue
		}
		if e == nil {
			e = &entry{Subject: subject(p), Incident: p.Code == health.UnplannedReboot || p.Code == health.ContainerCrashed}
			t[key] = e
		}
		if !e.Absent.IsZero() {
			e.Absent = time.Time{}
			changed = true
		}
		if severity, ok := e.see(p, now); ok {
			events = append(events, event{Time: cmp.Or(p.Since, now), Severity: severity, Text: describe(p)})
			changed = true
		}
	}

	for _, key := range slices.Sorted(maps.Keys(t)) {
		e := t[key]
		isCurrent := e.lastSeen.Equal(now)
		if isCurrent {
			continue
		}
		if e.Announced != "" && e.Absent.IsZero() {
			e.Absent = now
			changed = true
		}
		// After a restart, lastSeen is zero. The quiet period then starts now, because a problem needs time
		// to show again.
		e.lastSeen = cmp.Or(e.lastSeen, now)
		if now.Sub(e.lastSeen) < e.quietPeriod() {
			continue
		}
		if e.Announced != "" {
			events = append(events, e.end(now)...)
			changed = true
		}
		e.firstSeen = time.Time{}
		if now.Sub(e.Ended) > recurrenceWindow {
			delete(t, key)
		}
	}
	return events, changed
}

// end ends an announced problem, and returns the event that says so, if there is one.
func (e *entry) end(now time.Time) []event {
	ended := event{Time: e.Absent, Text: e.Subject}
	e.Announced = ""
	e.Absent = time.Time{}
	if e.Incident {
		return nil
	}
	e.Ended = now
	return []event{ended}
}

// see records a sighting, and reports whether it must be announced: once it is confirmed, and again
// if a warning becomes an error.
func (e *entry) see(p health.Problem, now time.Time) (_ health.Severity, announce bool) {
	e.firstSeen = cmp.Or(e.firstSeen, now)
	e.lastSeen = now
	severity := cmp.Or(p.Severity, health.Error)
	isConfirmed := now.Sub(e.firstSeen) >= confirmAfter
	isAnnounced := e.Announced == severity || e.Announced == health.Error
	if !isConfirmed || isAnnounced {
		return "", false
	}
	if e.Announced == "" && !e.Ended.IsZero() {
		e.Returns++
	}
	e.Announced = severity
	return severity, true
}
