package apps

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestOnlyAStopDuringAHoldKeepsThePlace(t *testing.T) {
	for _, isHeld := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t)
			if isHeld {
				n.try("edit", n.workload("db", "cpu: 500m", "cpu: 3"))
			}
			testkit.Must(t, n.Stop(t.Context(), "db"))
			time.Sleep(time.Hour)
			if got := n.keepsPlace("db"); got != isHeld {
				t.Errorf("held: %t: keeps its place while it is stopped: got %t", isHeld, got)
			}
			testkit.Must(t, n.Start(t.Context(), "db"))
			n.serve(n.workload("db"))
			time.Sleep(time.Minute)
			if n.keepsPlace("db") {
				t.Errorf("held: %t: it still keeps its place after the start", isHeld)
			}
		})
	}
}

func TestKeptPlaceOutlastsTheAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		edited := n.workload("db", "cpu: 500m", "cpu: 3")
		n.try("edit", edited)
		testkit.Must(t, n.Stop(t.Context(), "db"))

		n.stopAgent()
		n.startAgent(n.cfg)
		if !n.keepsPlace("db") {
			t.Error("the place is free before the files have been read")
		}
		n.write(edited)
		time.Sleep(time.Hour)
		if !n.keepsPlace("db") {
			t.Error("the place is free after the files have been read")
		}
	})
}

func TestRenamedWorkloadGetsTheKeptPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		renamed := func(replacements ...string) manifest.Document {
			return n.workload("db", append(replacements, "name: db,", "name: pg,")...)
		}
		if n.try("edit", renamed("/data}", "/typo}")) == "" {
			t.Fatal("the edit is not held")
		}
		testkit.Must(t, n.Stop(t.Context(), "db"))

		if got := n.try("start", renamed()); got != "" {
			t.Fatal(got)
		}
		time.Sleep(2 * rollout.SlowPollInterval)
		if !n.keepsPlace("pg") {
			t.Error("the new workload has no place before its pod exists")
		}
		n.serve(renamed())
		time.Sleep(2 * rollout.SlowPollInterval)
		if n.keepsPlace("pg") {
			t.Error("the place is still kept after its pod has taken it")
		}
	})
}

func TestStopWithAnInvalidFileKeepsThePlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		db := n.workload("db")
		n.Update(manifestdir.Set{Documents: []manifest.Document{db}, Invalid: []manifestdir.InvalidFile{{File: db.File, Retains: []manifest.Key{db.Key}}}}, true)
		testkit.Must(t, n.Stop(t.Context(), "db"))
		time.Sleep(time.Minute)
		if !n.keepsPlace("db") {
			t.Errorf("%+v does not keep its place", n.Applications()[0])
		}
	})
}

func TestUndoingTheHeldEditFreesThePlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.try("edit", n.workload("db", "cpu: 500m", "cpu: 3"))
		testkit.Must(t, n.Stop(t.Context(), "db"))
		n.write(n.workload("db"))
		synctest.Wait()
		if n.keepsPlace("db") {
			t.Error("it still keeps its place")
		}
	})
}

func TestHeldEditTakesNoPlaceThatIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t, "web")
		n.try("edit", n.workload("db", "/films, type", "/flims, type"), n.workload("web", "cpu: 500m", "cpu: 1800m", "image: db", "image: web"))
		testkit.Must(t, n.Stop(t.Context(), "db"))
		time.Sleep(2 * maxBackoff)
		if web := n.Applications()[1]; web.Revision != 1 {
			t.Errorf("got %+v, want the edit still held", web)
		}
	})
}

func (n *holdNode) keepsPlace(name string) bool {
	n.t.Helper()
	places, err := n.KeptPlaces(n.t.Context())
	testkit.Must(n.t, err)
	return places.Count(workload.Key{Kind: "StatefulSet", Namespace: "default", Name: name}) > 0
}
