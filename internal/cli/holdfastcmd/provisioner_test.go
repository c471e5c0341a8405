package holdfastcmd

import (
	"testing"
)

func TestProvisionerNames(t *testing.T) {
	for _, name := range [][]string{{"/local-provisioner"}, {"local-volume-provisioner"}, {"holdfast", "provisioner"}} {
		if code := Run(t.Context(), append(name, "-discovery-period", "1s", "-v=2", "-logtostderr", "-help")); code != 0 {
			t.Errorf("%v with upstream's flags: exit code %d", name, code)
		}
	}
}
