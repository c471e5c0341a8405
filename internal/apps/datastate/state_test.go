package datastate

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func someWarning() Warning {
	return Warning{Workload: manifest.Key{Group: "apps", Kind: "Deployment", Namespace: "default", Name: "db"}, Since: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
}

// TestTransitions has the drawing at [State] as a table. No event in it changes a warning.
func TestTransitions(t *testing.T) {
	events := []event{stop{}, miss{}, release{}}
	for from, row := range map[State][]State{
		Unwatched: {Stopped, Unwatched, Unwatched},
		Stopped:   {Stopped, Missed, Unwatched},
		Missed:    {Stopped, Missed, Unwatched},
	} {
		for i, to := range row {
			got := Entry{State: from, Emptied: someWarning()}.next(events[i])
			if want := (Entry{State: to, Emptied: someWarning()}); got != want {
				t.Errorf("%T in the state %d: got %+v, want %+v", events[i], from, got, want)
			}
		}
	}
}

func TestSecondStop(t *testing.T) {
	if got := (Entry{}).next(stop{3}).next(stop{1}); got.Entries != 3 {
		t.Errorf("got %+v, want the entries of the first stop", got)
	}
}
