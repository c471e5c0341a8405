package nodeconfig

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRemovedSettings(t *testing.T) {
	for field, step := range map[string]string{
		"extendedPodFields": "Jobs that must not run again",
		"strictSubPathExpr": "replace each subPathExpr",
		"useMemAvailable":   "MemAvailable in /proc/meminfo",
		"waitForDevices":    "remove the hostPath volumes",
	} {
		t.Run(field, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "config.yaml")
			testkit.WriteFile(t, file, fileHeader+field+": true\n")
			cfg, err := Load(file)
			testkit.Must(t, err)
			if got := cfg.Warnings(file); len(got) != 1 || got[0].Field != field || got[0].Line != 3 {
				t.Errorf("true: got the warnings %v, want one for line 3", got)
			}

			testkit.WriteFile(t, file, fileHeader+field+": false\n")
			_, err = Load(file)
			if err == nil || !strings.Contains(err.Error(), "line 3: "+field) || !strings.Contains(err.Error(), step) {
				t.Errorf("false: got %v, want the line and %q", err, step)
			}

			// The settings of the last start and of a backup must load, because the owner cannot edit those.
			testkit.WriteFile(t, file, `{"version": 1, "nodeName": "edge-1", "`+field+`": false}`)
			if saved, err := LoadSavedFile(file); err != nil || saved.NodeName != "edge-1" {
				t.Errorf("saved settings: got the node %q, %v", saved.NodeName, err)
			}
		})
	}
}
