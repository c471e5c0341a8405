package packages

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// run runs a command in the checkout, which must succeed, and returns its output.
func run(t *testing.T, env []string, argv ...string) string {
	t.Helper()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = "../../..", append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}

func TestVersion(t *testing.T) {
	testkit.DependOn(t, "../../../hack/version")
	for described, want := range map[string]string{
		"v1.2.3":                  "1.2.3",
		"v1.2.3-rc.1":             "1.2.3-rc.1",
		"v1.2.3-dirty":            "1.2.3+0.dirty",
		"v1.2.3-14-gabcdef0":      "1.2.3+14.gabcdef0",
		"v1.2.3-rc.1-4-gabcdef0":  "1.2.3-rc.1+4.gabcdef0",
		"v1.2.3-4-gabcdef0-dirty": "1.2.3+4.gabcdef0.dirty",
		"abcdef0":                 "0.0.0+20231114221320.abcdef0", // a clone without tags
		"unknown":                 "0.0.0+20231114221320.unknown", // a source archive
	} {
		if got := run(t, []string{"SOURCE_DATE_EPOCH=1700000000"}, "hack/version", described); got != want {
			t.Errorf("%s: got %s, want %s", described, got, want)
		}
	}
}
