package manifestdir

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// TestState follows a directory that is missing, appears and disappears.
func TestState(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	missing := &manifest.Problem{Message: "does not exist"}
	none, known := Set{}, Set{Known: true}
	var s sharedState
	for _, step := range []struct {
		name   string
		set    Set
		failed *manifest.Problem
		now    time.Time
		want   State
	}{
		{"not there", none, missing, at(1), State{Set: none, Failed: "does not exist", Since: at(1)}},
		{"still not", none, missing, at(2), State{Set: none, Failed: "does not exist", Since: at(1)}},
		{"read", known, nil, at(3), State{Set: known, LastGood: at(3)}},
		{"gone", known, missing, at(4), State{Set: known, LastGood: at(3), Failed: "does not exist", Since: at(4)}},
		{"back", known, nil, at(5), State{Set: known, LastGood: at(5)}},
	} {
		s.put(step.set, step.failed, step.now)
		if diff := cmp.Diff((&Dir{shared: sharedState{state: s.state}}).State(), step.want); diff != "" {
			t.Errorf("%s: got (-), want (+):\n%s", step.name, diff)
		}
	}
}

// TestStateOfARun calls State concurrently with Run.
func TestStateOfARun(t *testing.T) {
	d := New(Config{Dir: t.TempDir(), Parser: parser, Log: slog.New(slog.DiscardHandler), Publish: func(context.Context, Set) {}})
	defer d.watch.close()
	d.sync(t.Context())
	switch s := d.State(); {
	case !s.Known:
		t.Errorf("the state is not known: %+v", s)
	case s.LastGood.IsZero():
		t.Errorf("LastGood is not set: %+v", s)
	case s.Failed != "":
		t.Errorf("Failed: got %q, want none", s.Failed)
	}
}
