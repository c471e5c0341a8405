package revision

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestHelmErrorsOfEarlierReleasesAreRemoved(t *testing.T) {
	const message = `"message": "the upgrade failed: hunter2"`
	for marker, want := range map[string]int{"": 0, `"masked": true,`: 2} {
		file := `{"version": 1, ` + marker + `"applications": {"db": {"phase": "Good", "active": {"number": 1},
  "rollback": {"number": 2, "failure": {` + message + `}}, "history": [{"number": 1}, {"number": 2, ` + message + `}]}}}`
		store := &Store{Path: filepath.Join(t.TempDir(), "applications.json")}
		records, err := store.Decode([]byte(file), manifest.New())
		testkit.Must(t, err)
		saved, err := store.Encode(records)
		testkit.Must(t, err)
		if got := bytes.Count(saved, []byte(testkit.Marker)); got != want || !bytes.Contains(saved, []byte(`"masked"`)) {
			t.Errorf("with %q: got %s, want %d quotations and the marker", marker, saved, want)
		}
	}
}

func TestRecordsOfEarlierReleasesAreCompleted(t *testing.T) {
	const (
		good   = `{"number": 1, "documents": [1], "pins": {"Deployment/default/a": {"a:1": "sha256:old", "b:1": "sha256:b"}}}`
		failed = `{"number": 2, "pins": {"Deployment/default/a": {"a:1": "sha256:new", "b:1": "sha256:b", "c:1": "sha256:c"}}}`
		config = `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a","namespace":"default"},"data":{"z":"<b>","a":"&"}}`
		file   = `{"version": 1, "documents": [{"ref": 1, "file": "a.yaml", "line": 1, "written": ` + config + `}], "applications": {
  "paused": {"phase": "Good", "mode": "Paused", "active": ` + good + `, "history": [` + good + `]},
  "rolled-back": {"phase": "Good", "active": ` + good + `, "rollback": {"number": 2}, "history": [` + good + `, ` + failed + `]}}}`
	)
	records, err := new(Store).Decode([]byte(file), manifest.New())
	testkit.Must(t, err)

	if !records["paused"].PausedByOwner || records["rolled-back"].PausedByOwner {
		t.Error("want only the paused application to be paused by its owner")
	}
	if diff := cmp.Diff(records["rolled-back"].RejectedImages, map[string][]string{"a:1": {"sha256:new"}}); diff != "" {
		t.Errorf("rejected images (-got +want):\n%s", diff)
	}
	if got := string(records["paused"].History[0].Documents[0].Written); got != config {
		t.Errorf("got the document %s, want %s", got, config)
	}
}
