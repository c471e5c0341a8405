package notifier

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// A problem's end is announced when it has been absent for minQuiet. Each return within a day multiplies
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
	// Namespace is that of the problem's object.
	Namespace string `json:"namespace,omitempty"`
}

// An announcement is what the owner has last been notified of about one problem.
type announcement struct {
	Subject   string `json:"subject"`
	Namespace string `json:"namespace,omitempty"`
	// Severity is that of the last message. It is empty once the end has been announced.
	Severity health.Severity `json:"announced,omitempty"`
	// Ended is when the last end was announced.
	Ended time.Time `json:"ended,omitzero"`
	// Returns counts how often the problem was announced again after that.
	Returns int `json:"returns,omitempty"`
	// Absent is the time of an end whose message is still held back.
	Absent time.Time `json:"absent,omitzero"`
	// Incident means that the problem reports a single moment, so its end is not announced.
	Incident bool `json:"incident,omitempty"`
}

// quietPeriod returns how long the message about the problem's end is held back.
func (a *announcement) quietPeriod() time.Duration {
	returns := min(a.Returns, 4)
	return min(minQuiet<<(2*returns), maxQuiet)
}

// announcements has health.Key values, as strings, for its keys.
type announcements map[string]announcement

// begin returns an event for each confirmed problem that is new to the owner, or has become an error.
func (all announcements) begin(problems []health.Problem, now time.Time) []event {
	var events []event
	for _, p := range problems {
		key := p.Key().String()
		a := all[key]
		severity := cmp.Or(p.Severity, health.Error)
		switch {
		case p.Silenced:
			delete(all, key) // It has not ended, so there is no message.
		case p.Confirmed && a.Severity != severity && a.Severity != health.Error:
			if a.Severity == "" && !a.Ended.IsZero() {
				a.Returns++
			}
			a.Subject = subject(p)
			a.Namespace = p.Object.Namespace
			a.Severity = severity
			a.Incident = p.Code == health.UnplannedReboot || p.Code == health.ContainerCrashed
			all[key] = a
			events = append(events, event{Time: cmp.Or(p.Since, now), Severity: severity, Text: describe(p), Namespace: a.Namespace})
		}
	}
	return events
}

// end returns an event for each announced problem that has been absent for its quiet period. Only the time for
// which the notifier has been running counts, because a problem needs time to show again after a restart.
func (all announcements) end(problems []health.Problem, now time.Time, running time.Duration) []event {
	current := map[string]bool{}
	for _, p := range problems {
		current[p.Key().String()] = true
	}

	var events []event
	for _, key := range slices.Sorted(maps.Keys(all)) {
		a := all[key]
		switch {
		case current[key] || a.Severity == "":
			a.Absent = time.Time{}
		case a.Absent.IsZero():
			a.Absent = now
		case min(now.Sub(a.Absent), running) >= a.quietPeriod():
			if !a.Incident {
				events = append(events, event{Time: a.Absent, Text: a.Subject, Namespace: a.Namespace})
				a.Ended = now
			}
			a.Severity = ""
			a.Absent = time.Time{}
		}

		all[key] = a
		if a.Severity == "" && now.Sub(a.Ended) > recurrenceWindow {
			delete(all, key)
		}
	}
	return events
}
