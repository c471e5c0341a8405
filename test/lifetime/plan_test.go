package lifetime

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPlansCanBeReplayed(t *testing.T) {
	used := map[string]bool{}
	for seed := range uint64(200) {
		p := newPlan(seed, 30)
		if diff := cmp.Diff(newPlan(seed, 30), p); diff != "" {
			t.Fatalf("seed %d gives two plans:\n%s", seed, diff)
		}
		if got, err := parsePlan(p.String()); err != nil || !slices.Equal(got, p) {
			t.Fatalf("got %v, %v; want %v", got, err, p)
		}
		for _, c := range slices.Concat(p, newChangePlan(seed, 1)) {
			name, _, _ := strings.Cut(string(c), ":")
			used[name] = true
		}
	}
	for _, s := range steps() {
		if !used[s.name] {
			t.Errorf("no plan has the step %s", s.name)
		}
	}
}

func TestNeighbourPlanCanBeReplayed(t *testing.T) {
	if _, err := parsePlan(neighbourPlan().String()); err != nil {
		t.Fatal(err)
	}
}

func TestShorten(t *testing.T) {
	p, err := parsePlan("install:current add:web add:db reboot backup edit:web delete-claim:db restart restore:0 remove:web")
	if err != nil {
		t.Fatal(err)
	}
	got := p.shorten(func(p plan) bool { return slices.Contains(p, "delete-claim:db") && slices.Contains(p, "restore:0") })
	if want := "install:current add:db backup delete-claim:db restore:0"; got.String() != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestChangePlans(t *testing.T) {
	const changes = 25
	for seed := range uint64(20) {
		p := newChangePlan(seed, changes)
		if _, err := parsePlan(p.String()); err != nil {
			t.Fatal(err)
		}
		if got := strings.Count(p.String(), " bad-"); got != changes {
			t.Errorf("seed %d has %d bad changes, want %d: %v", seed, got, changes, p)
		}
	}
}

func TestMistakesChangeManifests(t *testing.T) {
	for _, a := range apps() {
		for _, k := range mistakes() {
			if a.kind != "Pod" && a.manifest(spec{mistake: k}) == a.manifest(spec{}) {
				t.Errorf("the mistake %s does not change the manifest of %s", k, a.name)
			}
		}
	}
}

// The soak tier's 200 changes must meet every layout, with a mistake in a manifest and with a moved tag.
func TestChangePlansUseEveryLayout(t *testing.T) {
	edits, images := map[layout]int{}, map[layout]int{}
	for seed := range uint64(8) {
		m := newModel()
		for _, c := range newChangePlan(seed, 25) {
			c.apply(m)
			switch {
			case !m.last.isBadEdit:
			case m.badEdit.mistake.movesTag():
				images[m.badEdit.layout]++
			default:
				edits[m.badEdit.layout]++
			}
		}
	}
	if len(edits) != len(layouts()) || len(images) != len(layouts()) {
		t.Errorf("got the bad edits %v and the bad images %v, want each of %v", edits, images, layouts())
	}
}
