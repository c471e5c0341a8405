package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSnapshotSettings(t *testing.T) {
	for section, wantErr := range map[string]string{
		"{}":                                  "",
		"{interval: 0s}":                      "",
		"{interval: 1h, retain: 1, dir: /b}":  "",
		"{interval: -1h}":                     "snapshots.interval: -1h0m0s: want at least 1s",
		"{interval: daily}":                   "line 4: snapshots.interval",
		"{interval: 12}":                      "line 4: snapshots.interval",
		"{retain: 0}":                         "snapshots.retain: 0: want at least 1",
		"{retain: all}":                       "line 4: snapshots.retain: expected an integer, got a string",
		"{dir: backups}":                      "want an absolute path",
		"{dir: /srv/node/manifests/snapshot}": "is inside /srv/node/manifests",
		"{retian: 3}":                         `did you mean "retain"`,
	} {
		path := filepath.Join(t.TempDir(), "node.yaml")
		text := "apiVersion: " + APIVersion + "\nkind: " + Kind + "\nrootDir: /srv/node\nsnapshots: " + section + "\nnodeName: edge-1\n"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(path)
		if err == nil {
			_, err = cfg.Complete()
		}
		if (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %v, want %q", section, err, wantErr)
		}
	}
}
