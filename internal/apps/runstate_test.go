package apps

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

func TestStateAfterAStart(t *testing.T) {
	data := poddata.HostPath("/srv/db")
	moved, erased := []datastate.Gone{{Data: data}}, []datastate.Gone{{Data: data, Erased: true}}
	const unchanged, edited, invalid = "unchanged", "edited", ""
	for name, tc := range map[string]struct {
		search dataSearch
		files  string
		want   runState
	}{
		"the search is running":      {dataSearch{}, unchanged, confirming},
		"the data is there":          {dataSearch{hasResult: true}, invalid, following},
		"moved":                      {dataSearch{hasResult: true, gone: moved}, unchanged, awaitingData},
		"erased to start over":       {dataSearch{hasResult: true, gone: erased}, unchanged, following},
		"emptied for a held edit":    {dataSearch{hasResult: true, gone: erased}, edited, awaitingData},
		"emptied, and a syntax slip": {dataSearch{hasResult: true, gone: erased}, invalid, awaitingData},
		"no longer mounted":          {dataSearch{hasResult: true, gone: []datastate.Gone{{Data: poddata.HostPath("/old")}}}, unchanged, following},
	} {
		a := running(t, "shop=Deployment/web@v1").apps["shop"]
		a.NoteStop(datastate.Found{data: 1}, "")
		a.search = tc.search
		facts := revision.Facts{Source: tc.files}
		if tc.files == unchanged {
			facts.Source = a.Active.Digest()
		}
		a.missing = a.Data.Missing(datastate.Start{Gone: a.search.gone, MayBeEdited: a.MayBeEdited(facts)})
		if got := a.confirmedState(); got != tc.want {
			t.Errorf("%s: got the state %d, want %d", name, got, tc.want)
		}
	}
}

func TestRevivalLeavesOtherWorkloadsAlone(t *testing.T) {
	c := running(t, "shop=Deployment/web@v1 shop=Deployment/db@v1")
	a := c.apps["shop"]
	a.run = reviving
	a.revived = []manifest.Key{a.documents()[0].Key}
	got := desiredObjects(c.sorted(), c.input).Frozen.UnsortedList()
	if diff := cmp.Diff(got, []manifest.Key{a.documents()[1].Key}); diff != "" {
		t.Errorf("frozen objects (-got +want):\n%s", diff)
	}
}

func TestLeftBehindNamesItsWorkload(t *testing.T) {
	a := running(t, "shop=Deployment/web@v1 shop=Deployment/db@v1").apps["shop"]
	for _, name := range []string{"db", "removed", "db"} {
		key := manifest.Key{Group: "apps", Kind: "Deployment", Namespace: "default", Name: name}
		a.Active.LeftBehind = append(a.Active.LeftBehind, datacheck.LeftBehind{Workload: key})
	}
	var got []string
	for _, p := range a.leftBehindProblems() {
		got = append(got, p.Object.Kind+" "+p.Object.Name+" in "+p.File)
	}
	if diff := cmp.Diff(got, []string{"Deployment db in shop.yaml", "Application shop in "}); diff != "" {
		t.Errorf("objects of the warnings (-got +want):\n%s", diff)
	}
}
