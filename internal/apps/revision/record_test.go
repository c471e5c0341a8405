package revision

import (
	"slices"
	"testing"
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
