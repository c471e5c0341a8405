package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// disk waits until "holdfast disks" shows a device, a path or a claim in a state.
func (n *node) disk(what string, state lifecycle.State) (row provisionercmd.DiskRow) {
	n.t.Helper()
	n.eventually(what+" is "+string(state), func() error {
		var rows []provisionercmd.DiskRow
		if err := json.Unmarshal([]byte(n.holdfast("disks", "-o", "json")), &rows); err != nil {
			return err
		}
		for _, row = range rows {
			if row.State == state && slices.Contains([]string{row.Device, row.Path, row.Claim}, what) {
				return nil
			}
		}
		return fmt.Errorf("got %+v", rows)
	})
	return row
}

// wipe runs "holdfast disks wipe", responds to its prompt, and checks its output.
func (n *node) wipe(name, answer string, succeeds bool, says string) {
	n.t.Helper()
	out, err := n.run(answer+"\n", holdfastBin, "--root-dir", n.root, "disks", "wipe", name)
	if (err == nil) != succeeds || !strings.Contains(out, says) {
		n.t.Fatalf("wipe %s, answered %q: %v\n%s\nwant %q", name, answer, err, out, says)
	}
}

func isZero(t *testing.T, device string) bool {
	t.Helper()
	data, err := os.ReadFile(device)
	if err != nil {
		t.Fatal(err)
	}
	return len(bytes.TrimLeft(data, "\x00")) == 0
}
