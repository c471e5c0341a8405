package rollout

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckHostDirs(t *testing.T) {
	data, copied, empty := t.TempDir(), t.TempDir(), t.TempDir()
	for _, dir := range []string{data, copied} {
		if err := os.WriteFile(filepath.Join(dir, "table"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	on := func(dir string) string { return web("app", mount, "volumes: [{name: v, hostPath: {path: "+dir+"}}]") }

	for name, tc := range map[string]struct {
		before, after string
		pod           string
		held          bool
	}{
		"a typo":           {on(data), on(data + "x"), "ready", true},
		"an empty one":     {on(data), on(empty), "ready", true},
		"with a rename":    {on(data), strings.ReplaceAll(on(empty), "web", "site"), "ready", true},
		"a copy":           {on(data), on(copied), "ready", false},
		"nothing to lose":  {on(empty), on(empty + "x"), "crashing", false},
		"not saved yet":    {on(empty), on(empty + "x"), "ready", true},
		"another spelling": {on(data), on(data + "/"), "ready", false},
		"no volume":        {on(data), web("app", "", ""), "ready", false},
	} {
		t.Run(name, func(t *testing.T) {
			var f Findings
			s := snapshotOf(1, podIn(tc.pod, "old", epoch), epoch)
			if err := new(Cluster).checkHostDirs(t.Context(), Edit{Before: parse(t, tc.before), After: parse(t, tc.after)}, s, &f); err != nil {
				t.Fatal(err)
			}
			if held := len(f.Problems) > 0; held != tc.held {
				t.Errorf("got %v, want held: %t", f.Problems, tc.held)
			}
		})
	}
}

func TestSystemFilesPreventNoRollback(t *testing.T) {
	if got := storageOf(parse(t, web("app", mount, "volumes: [{name: v, hostPath: {path: /etc/localtime}}]"))); got != "" {
		t.Errorf("got the data %q, want none", got)
	}
}
