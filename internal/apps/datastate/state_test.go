package datastate

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func someWarning() Warning {
	return Warning{Workload: manifest.Key{Group: "apps", Kind: "Deployment", Namespace: "default", Name: "db"}, Since: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
}

// TestTransitions has the drawing at [State] as a table. No event in it changes a mark.
func TestTransitions(t *testing.T) {
	events := []event{stop{}, miss{}, release{}, moveAway{}, settle{}}
	for from, row := range map[State][]State{
		Unwatched: {Stopped, Unwatched, Unwatched, MovedAway, Unwatched},
		Stopped:   {Stopped, Missed, Unwatched, Stopped, Stopped},
		Missed:    {Stopped, Missed, Unwatched, Missed, Missed},
		MovedAway: {Stopped, MovedAway, MovedAway, MovedAway, Unwatched},
	} {
		for i, to := range row {
			got := Entry{State: from, Awaited: true, Emptied: someWarning()}.next(events[i])
			if want := (Entry{State: to, Awaited: true, Emptied: someWarning()}); got != want {
				t.Errorf("%T in the state %d: got %+v, want %+v", events[i], from, got, want)
			}
		}
	}
}

func TestSecondStop(t *testing.T) {
	dotfiles, visible := Contents{}, Contents{Visible: true}
	for name, tc := range map[string]struct {
		first, second Contents
		want          Entry
	}{
		"a move has left only dotfiles": {visible, dotfiles, Entry{State: Missed, Contents: visible}},
		"the files are back":            {visible, visible, Entry{State: Stopped, Contents: visible}},
		"dotfiles are all its data":     {dotfiles, dotfiles, Entry{State: Stopped, Contents: dotfiles}},
	} {
		if got := (Entry{}).next(stop{tc.first}).next(miss{}).next(stop{tc.second}); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}
