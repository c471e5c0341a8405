// Package runner tests the scripts that run the test layers.
package runner

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestLinkOnce(t *testing.T) {
	const testenv = "packagefile github.com/holdfast-dev/holdfast/test/harness/testenv=/cache/a\n"
	testkit.DependOn(t, "link-once")
	for name, test := range map[string]struct {
		imports   string
		unitFlags []string
		smokeID   string
		want      string // the layer that has linked the smoke layer's binary
	}{
		"same inputs":     {imports: testenv, smokeID: "a/b", want: "unit"},
		"other inputs":    {imports: testenv, smokeID: "c/b", want: "smoke"},
		"race detector":   {imports: testenv, unitFlags: []string{"-race"}, smokeID: "a/b", want: "smoke"},
		"without testenv": {imports: "packagefile testing=/cache/b\n", smokeID: "a/b", want: "smoke"},
	} {
		t.Run(name, func(t *testing.T) {
			kept, imports := t.TempDir(), filepath.Join(t.TempDir(), "importcfg.link")
			testkit.Must(t, os.WriteFile(imports, []byte(test.imports), 0o600))
			// link runs a linker that writes the layer's name, and returns the resulting binary.
			link := func(layer, id string, flags ...string) string {
				output := filepath.Join(t.TempDir(), "a.test")
				args := []string{kept, "sh", "-c", `printf %s "$HOLDFAST_LAYER" >"$2"`, "link", "-o", output, "-importcfg", imports, "-buildid=" + id}
				cmd := exec.CommandContext(t.Context(), "./link-once", append(args, flags...)...)
				cmd.Env = append(os.Environ(), "HOLDFAST_LAYER="+layer)
				cmd.Stderr = t.Output()
				testkit.Must(t, cmd.Run())
				binary, err := os.ReadFile(output)
				testkit.Must(t, err)
				return string(binary)
			}

			link("unit", "a/b", test.unitFlags...)
			if got := link("smoke", test.smokeID); got != test.want {
				t.Errorf("the smoke layer got the binary of %q, want that of %q", got, test.want)
			}
		})
	}
}
