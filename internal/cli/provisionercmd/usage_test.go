package provisionercmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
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

// One timeout for each volume would exceed the minute that the table may take.
func TestManyVolumesOnHungShare(t *testing.T) {
	t.Parallel()
	share := hungShare(t)
	var pvs []corev1.PersistentVolume
	for i := range 50 {
		pv := corev1.PersistentVolume{}
		pv.Name = fmt.Sprint("pv-", i)
		pv.Spec.HostPath = &corev1.HostPathVolumeSource{Path: filepath.Join(share, pv.Name)}
		pvs = append(pvs, pv)
	}
	healthy := t.TempDir()
	disktest.Tmpfs(t, healthy)
	pvs[len(pvs)-1].Spec.HostPath.Path = healthy

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	h := &host{inventory: diskprobe.New()}
	rows := joinDisks(nil, nil, pvs, h.identify(ctx, pvs, nil))
	if len(rows) != len(pvs) || rows[len(rows)-1].Identity.Kind != diskprobe.Filesystem {
		t.Errorf("got %d rows, the last with %+v; want %d, and the last identified", len(rows), rows[len(rows)-1].Identity, len(pvs))
	}
	for _, row := range rows {
		if isHung := row.Path != healthy; strings.Contains(row.Reason, "is not responding") != isHung {
			t.Errorf("%s: got the reason %q", row.Path, row.Reason)
		}
	}
}
