package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestPlaceOfPushedCharts runs hack/push with scripts that print their arguments in place of skopeo and Helm.
func TestPlaceOfPushedCharts(t *testing.T) {
	const script = "../../../hack/push"
	testkit.DependOn(t, script)
	dir := t.TempDir()
	for _, name := range []string{"skopeo", "helm"} {
		testkit.Must(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho \"$@\"\n"), 0o755))
	}
	testkit.WriteFile(t, filepath.Join(dir, "app.tar"), "")
	testkit.WriteFile(t, filepath.Join(dir, "app.tgz"), "")

	for charts, want := range map[string]string{
		"":                              "oci://registry.example/ann/charts",
		"oci://registry.example/charts": "oci://registry.example/charts",
		"other.example/ann/":            "oci://other.example/ann",
		"oci://registry.example/ann":    "", // A chart would replace an image.
	} {
		cmd := exec.Command(script, "registry.example/ann", "v1", dir, dir)
		cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "CHARTS=" + charts}
		output, err := cmd.CombinedOutput()
		switch out := string(output); {
		case want == "":
			if err == nil || !strings.HasPrefix(out, "CHARTS must differ") {
				t.Errorf("CHARTS=%s: got %v, want a rejection before any push:\n%s", charts, err, out)
			}
		case err != nil, !strings.Contains(out, "app.tgz "+want+"\n"), !strings.Contains(out, "CHARTS="+want+" "):
			t.Errorf("CHARTS=%s: got %v, want the charts in %s:\n%s", charts, err, want, out)
		}
	}
}
