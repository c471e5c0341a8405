package holdfastcmd

import (
	"testing"
)

func TestNodeCleanupNames(t *testing.T) {
	for _, name := range [][]string{{"/local-volume-node-cleanup"}, {"holdfast", "node-cleanup"}} {
		if code := Run(t.Context(), append(name, "-storageclass-names", "a,b", "-v=2", "-help")); code != 0 {
			t.Errorf("%v with upstream's flags: exit code %d", name, code)
		}
	}
}
