package control

import (
	"errors"
	"testing"
)

// reports has one state for each report. It reports again for as long as it has another.
type reports []string

func (r *reports) Applications() []Application {
	state := (*r)[0]
	if len(*r) > 1 {
		*r = (*r)[1:]
	}
	return []Application{{Name: "shop", State: state}}
}

func (r *reports) NextReport() <-chan struct{} {
	reported := make(chan struct{})
	if len(*r) > 1 {
		close(reported)
	}
	return reported
}

func TestWatchApplications(t *testing.T) {
	s := NewServer(ServerConfig{})
	apps := &reports{"OnTrial", "OnTrial", "OnTrial", "Good"}
	version := ""
	for _, want := range []string{"OnTrial", "Good"} {
		list, err := s.watchApplications(t.Context(), apps, version)
		if err != nil || list.Items[0].State != want {
			t.Fatalf("got %v, %v, want %s", list, err, want)
		}
		version = list.Version
	}

	close(s.closing)
	if _, err := s.watchApplications(t.Context(), apps, version); !errors.Is(err, ErrNotRunning) {
		t.Errorf("got %v during a shutdown, want ErrNotRunning", err)
	}
}
