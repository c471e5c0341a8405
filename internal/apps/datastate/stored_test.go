package datastate

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const propertyRuns = 2000

// someLocations returns a sorted, random part of a few locations.
func someLocations(random *rand.Rand) (locations []poddata.Location) {
	for i := range 4 {
		if random.IntN(2) == 0 {
			locations = append(locations, poddata.HostPath(fmt.Sprint("/srv/", i)))
		}
	}
	return locations
}

// TestTableSurvivesStorage stores the table after each event of random histories.
func TestTableSurvivesStorage(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	events := []event{stop{}, stop{2}, miss{}, release{}, warn{}, warn{someWarning()}}

	var table Table
	for range propertyRuns {
		before, copied := table, maps.Clone(table)
		table = table.after(events[random.IntN(len(events))], someLocations(random))
		if !maps.Equal(before, copied) {
			t.Fatalf("an event has changed the earlier table %+v to %+v", copied, before)
		}

		data, err := json.Marshal(table.Stored())
		testkit.Must(t, err)
		var stored Stored
		testkit.Must(t, json.Unmarshal(data, &stored))
		if diff := cmp.Diff(stored.Table(), table, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("the table after %s (-got +want):\n%s", data, diff)
		}
	}
}

// TestListsSurviveTheTable converts any lists that an earlier release may have written, and converts them back.
func TestListsSurviveTheTable(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range propertyRuns {
		some := func() []poddata.Location { return someLocations(random) }
		lists := Stored{Stopped: some(), Missed: some()}
		for _, l := range some() {
			lists.Emptied = append(lists.Emptied, StoredWarning{Warning: someWarning(), Data: l})
		}

		// Only the entries that those releases ignored may be lost.
		want := lists
		isStopped := func(l poddata.Location) bool { return slices.Contains(lists.Stopped, l) }
		isOutdated := func(l poddata.Location) bool { return !isStopped(l) }
		want.Missed = slices.DeleteFunc(slices.Clone(lists.Missed), isOutdated)
		if diff := cmp.Diff(lists.Table().Stored(), want, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("the lists %+v (-got +want):\n%s", lists, diff)
		}
	}
}
