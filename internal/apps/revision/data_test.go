package revision

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestDataKeys reads the keys for data as 0.10.0 writes them, and writes those that are still in use as that release reads them.
func TestDataKeys(t *testing.T) {
	const keys = `"stoppedData": ["claim default/db", "hostPath /srv/missed"], "stoppedBoot": "boot",
		"visibleData": ["hostPath /srv/missed"], "missedData": ["hostPath /srv/missed"],
		"movedAway": ["hostPath /srv/old"], "awaitedStores": ["hostPath /srv/new", "hostPath /srv/old"],
		"emptiedData": [{"workload": WORKLOAD, "path": "", "data": "hostPath /srv/old", "since": "2027-01-01T00:00:00Z"}]`
	workload := manifest.Key{Group: "apps", Kind: "Deployment", Namespace: "default", Name: "db"}
	encoded, err := json.Marshal(workload)
	testkit.Must(t, err)
	file := strings.Replace(`{"version": 1, "applications": {"db": {"phase": "Good", "active": {}, "history": [{}], `+keys+`}}}`, "WORKLOAD", string(encoded), 1)

	var store Store
	records, err := store.Decode([]byte(file), manifest.New())
	testkit.Must(t, err)
	warning := datastate.Warning{Workload: workload, Since: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
	want := datastate.Table{
		poddata.Claim("default", "db"):  {State: datastate.Stopped},
		poddata.HostPath("/srv/missed"): {State: datastate.Missed},
		poddata.HostPath("/srv/old"):    {Emptied: warning},
	}
	if diff := cmp.Diff(records["db"].Data, want); diff != "" {
		t.Errorf("the table (-got +want):\n%s", diff)
	}

	// These are the types with which 0.10.0 reads the keys.
	type earlierRecord struct {
		StoppedData, MissedData []poddata.Location
		StoppedBoot             string
		EmptiedData             []datacheck.LeftBehind
	}
	var before, after struct{ Applications map[string]earlierRecord }
	written, err := store.Encode(records)
	testkit.Must(t, err)
	testkit.Must(t, json.Unmarshal([]byte(file), &before))
	testkit.Must(t, json.Unmarshal(written, &after))
	if diff := cmp.Diff(after, before); diff != "" {
		t.Errorf("what 0.10.0 reads after a save (-got +want):\n%s", diff)
	}
}

func TestRecordedCopyCausesNoWarning(t *testing.T) {
	const file = `{"version": 1, "masked": true, "applications": {"db": {"phase": "Good", "history": [{}],
		"active": {"leftBehind": [{"data": "hostPath /srv/copied", "moved": true, "quiet": true}, {"data": "hostPath /srv/left"}]}}}}`
	records, err := new(Store).Decode([]byte(file), manifest.New())
	testkit.Must(t, err)
	if diff := cmp.Diff(records["db"].Active.LeftBehind, []datacheck.LeftBehind{{Data: poddata.HostPath("/srv/left")}}); diff != "" {
		t.Errorf("the data that is left behind (-got +want):\n%s", diff)
	}
}
