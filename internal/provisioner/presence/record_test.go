package presence

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The last release must find and read the records after a failed upgrade.
func TestStoredForm(t *testing.T) {
	for name, tc := range map[string]struct {
		record Record
		text   string
	}{
		"volume-96b53e47e3fc7c29.json": {
			Record{Path: "/srv/data", Point: "/mnt/disk", Filesystem: "ext4 1"},
			`{"version": 1, "path": "/srv/data", "point": "/mnt/disk", "filesystem": "ext4 1"}`,
		},
		"submount-e5028c27f004a510.json": {
			Record{Path: "/tank/films", Point: "/tank/films", Filesystem: "zfs", Volume: "/tank"},
			`{"version": 1, "path": "/tank/films", "point": "/tank/films", "filesystem": "zfs", "volume": "/tank"}`,
		},
		"destination-f651802a7155bd12.json": {
			Record{Path: "/mnt/usb", Point: "/mnt/usb"},
			`{"version": 1, "path": "/mnt/usb", "point": "/mnt/usb"}`,
		},
	} {
		dir := t.TempDir()
		testkit.Must(t, store(dir).save(tc.record))
		data, err := os.ReadFile(filepath.Join(dir, name))
		testkit.Must(t, err)

		var got, want map[string]any
		testkit.Must(t, json.Unmarshal(data, &got))
		testkit.Must(t, json.Unmarshal([]byte(tc.text), &want))
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", name, diff)
		}
	}
}
