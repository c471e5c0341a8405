package lifecycle

import (
	"strings"
	"testing"
)

func TestHeldVolumeNamesWipeCommand(t *testing.T) {
	const command = `run "kubectl exec -it -n disks p-1 -- /local-provisioner wipe '/mnt/a b'"`
	cluster := Node{Command: CommandInPod("disks", "p-1")}
	used := Record{Phase: PhaseUsed, Claim: "default/db", ClaimUID: "1"}
	for name, test := range map[string]struct {
		node   Node
		record Record
		want   string
	}{
		"a new disk":                 {cluster, Record{}, command},
		"a claim's disk":             {cluster, used, command},
		"a claim's disk, standalone": {Node{Standalone: true}, used, "if you no longer need the data, wipe the volume"},
	} {
		if got := held(Facts{Path: "/mnt/a b", Node: test.node, Record: test.record}, "").Hint; !strings.HasSuffix(string(got), test.want) {
			t.Errorf("%s: got the hint %q, want it to end in %q", name, got, test.want)
		}
	}
}

func TestRecoveryHint(t *testing.T) {
	const want = "to get the data back, create the claim default/db again"
	if got := (Node{Standalone: true}).RecoveryHint(Tenant{Claim: "default/db"}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A cluster's volume controller would bind a claim without a volumeName to any free disk.
func TestHeldDiskNamesItsVolume(t *testing.T) {
	for standalone, want := range map[bool]bool{false: true, true: false} {
		f := Facts{Node: Node{Standalone: standalone}, PVName: "local-pv-1", Record: Record{Phase: PhaseUsed, Claim: "default/db", ClaimUID: "1"}}
		hint := string(held(f, "has data").Hint)
		if got := strings.Contains(hint, "pvc-1 and the volumeName local-pv-1"); got != want {
			t.Errorf("standalone %t: got %q, want a volumeName: %t", standalone, hint, want)
		}
	}
}
