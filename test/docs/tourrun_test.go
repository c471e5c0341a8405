//go:build full

package docs

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestTour runs "make tour". It is no unit test, because it links five programs.
func TestTour(t *testing.T) {
	testenv.Need(t, "make")
	testkit.DependOn(t, root+"/Makefile", root+"/hack", root+"/internal")
	cmd := exec.CommandContext(t.Context(), "make", "-C", root, "tour")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	testkit.Must(t, err)

	for page, stop := range tourStops(t) {
		if !strings.Contains(string(out), stop) {
			t.Errorf("the tour differs from %s; got\n%s\nwant it to contain\n%s", page, out, stop)
		}
	}
}
