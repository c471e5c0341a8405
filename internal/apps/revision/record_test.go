package revision

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestRejected(t *testing.T) {
	entry := func(outcome State, release, digest string) *Revision {
		return &Revision{Outcome: outcome, Charts: map[string]string{release: digest}}
	}
	r := Record{History: []*Revision{
		entry(Good, "shop", "v1"),
		entry(RolledBack, "shop", "v1"), // another file was at fault
		entry(RolledBack, "shop", "v2"),
		entry(RolledBack, "other", "v3"),
		entry(Replaced, "shop", "v4"),
	}}
	if got, want := r.Rejected("shop"), []string{"v2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func revisionOf(version, tag int) *Revision {
	return &Revision{Charts: map[string]string{"app": strconv.Itoa(version)}, Pins: Pins{"web": {"web:latest": strconv.Itoa(tag)}}}
}

func TestHistoryRetainsTheLastGoodRevision(t *testing.T) {
	var r Record
	r.Apply(revisionOf(0, 0), nil, time.Time{})
	r.Accept()
	for version := range 2 * historyLength {
		r.Apply(revisionOf(version+1, 0), &rollout.Trial{}, time.Time{})
	}

	var got []int
	for _, entry := range r.History {
		got = append(got, entry.Number)
	}
	if want := []int{1, 13, 14, 15, 16, 17, 18, 19, 20, 21}; !slices.Equal(got, want) {
		t.Errorf("got the revisions %v, want %v", got, want)
	}
}

func TestRestartsDoNotPushOutEdits(t *testing.T) {
	for name, test := range map[string]struct {
		isAccepted, movesTag bool
		want                 []int
	}{
		"each restart is good":         {isAccepted: true, want: []int{1, 2, 3, 17, 18, 19, 20, 21, 22, 23}},
		"each replaces the one before": {want: []int{1, 2, 3, 4, 18, 19, 20, 21, 22, 23}},
		"new images are new versions":  {isAccepted: true, movesTag: true, want: []int{14, 15, 16, 17, 18, 19, 20, 21, 22, 23}},
	} {
		var r Record
		for version := range 3 {
			r.Apply(revisionOf(version, 0), nil, time.Time{})
			r.Accept()
		}
		tag := 0
		for range 2 * historyLength {
			if test.movesTag {
				tag++
			}
			r.Apply(revisionOf(2, tag), &rollout.Trial{}, time.Time{})
			if test.isAccepted {
				r.Accept()
			}
		}

		var got []int
		for _, entry := range r.History {
			got = append(got, entry.Number)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got the revisions %v, want %v", name, got, test.want)
		}
	}
}

// The records of 0.5.0 do not say which revision another has replaced.
func TestTargetWithoutPrevious(t *testing.T) {
	var r Record
	for version, want := range []bool{false, true, false} {
		r.Apply(revisionOf(version, 0), nil, time.Time{})
		r.Active.Previous = 0
		r.Accept()
		if _, err := r.Target("shop", 0, Facts{Source: r.Active.Digest()}); (err == nil) != want {
			t.Errorf("revision %d: got the error %v, want a target: %v", r.Active.Number, err, want)
		}
	}
}

// A Rollback stores a digest, so another encoding would apply what an earlier release has rolled back.
func TestDigestIsStable(t *testing.T) {
	r := Revision{Documents: []manifest.Document{{Written: []byte("{}")}}, Charts: map[string]string{"shop": "v1"}}
	if got, want := r.Digest(), "d8ca6da434772d0d1a297377de9f9f4d"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
