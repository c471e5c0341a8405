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
		held          bool
	}{
		"a typo":           {on(data), on(data + "x"), true},
		"an empty one":     {on(data), on(empty), true},
		"with a rename":    {on(data), strings.ReplaceAll(on(empty), "web", "site"), true},
		"a copy":           {on(data), on(copied), false},
		"nothing to lose":  {on(empty), on(empty + "x"), false},
		"another spelling": {on(data), on(data + "/"), false},
		"no volume":        {on(data), web("app", "", ""), false},
	} {
		t.Run(name, func(t *testing.T) {
			var f Findings
			if err := new(Cluster).checkHostDirs(t.Context(), Edit{Before: parse(t, tc.before), After: parse(t, tc.after)}, &f); err != nil {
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
