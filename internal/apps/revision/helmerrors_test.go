package revision

import (
	"bytes"
	"path/filepath"
	"testing"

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
