package dashboard

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// A moment is an event, or a mark on a chart.
type moment struct {
	Time   time.Time
	State  state
	Detail string
	// Count is how often an event has occurred. Time is then its last occurrence.
	Count int32
}

// eventMoments returns events, newest first.
func eventMoments(events []v1.Event) []moment {
	moments := make([]moment, 0, len(events))
	// The API lists events by name, and a name ends with the time of the event's creation.
	for _, e := range slices.Backward(events) {
		m := moment{Time: diagnosis.LastSeen(&e), State: state{neutral, e.Reason}, Detail: e.Message, Count: e.Count}
		if e.Series != nil {
			m.Count = e.Series.Count
		}
		if e.Type == v1.EventTypeWarning {
			m.State.Level = warning
		}
		moments = append(moments, m)
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return b.Time.Compare(a.Time) })
	return moments
}
