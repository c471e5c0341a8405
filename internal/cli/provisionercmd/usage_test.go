package provisionercmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// hungShare returns a mount point that does not respond until the test ends.
func hungShare(t *testing.T) string {
	testenv.Need(t, "root")
	share := t.TempDir()
	fs := hangingfs.Mount(t, share)
	fs.Hang()
	t.Cleanup(fs.Answer)
	return share
}

func TestUsageBesideHungShare(t *testing.T) {
	t.Parallel()
	share, healthy := hungShare(t), t.TempDir()
	testkit.WriteFile(t, filepath.Join(healthy, "file"), "data")
	bound := func(path string, id diskprobe.Identity) DiskRow {
		return DiskRow{Managed: true, Status: lifecycle.Status{Path: path, Identity: id, State: lifecycle.StateBound}}
	}
	wholeFilesystem := diskprobe.Identity{Kind: diskprobe.Filesystem, Root: "/"}
	rows := []DiskRow{bound(share, wholeFilesystem), bound(share+"/pvc-1", diskprobe.Identity{}), bound(healthy, wholeFilesystem)}

	if diff := cmp.Diff(measureUsage(t.Context(), rows), []string{share, share + "/pvc-1"}); diff != "" {
		t.Errorf("unresponsive paths (-got +want):\n%s", diff)
	}
	if rows[2].Used == 0 {
		t.Error("the healthy volume has no usage")
	}
}

func TestReplacedDataOnHungShare(t *testing.T) {
	t.Parallel()
	share := hungShare(t)
	h := &host{openGate: func(*instance.Instance) (*claimdata.Gate, error) {
		_, err := os.Stat(filepath.Join(share, "missing"))
		return nil, err
	}}
	rows := h.withReplaced(t.Context(), []DiskRow{{Name: "sda"}}, nil)
	if len(rows) != 2 || rows[1].State != lifecycle.StateFailed || !strings.Contains(rows[1].Reason, "did not respond") {
		t.Errorf("got %+v", rows)
	}
}
