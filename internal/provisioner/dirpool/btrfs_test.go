package dirpool

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBtrfs(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.btrfs", "btrfs")
	device, dir := testenv.LoopDevice(t, 512*mib), t.TempDir()
	disktest.Mkfs(t, "btrfs", device)
	disktest.Mount(t, device, dir, "btrfs")
	btrfs := func(args ...string) {
		t.Helper()
		if out, err := exec.Command("btrfs", args...).CombinedOutput(); err != nil {
			t.Fatalf("btrfs %q: %v\n%s", args, err, out)
		}
	}
	p := Pool(dir)
	checkUnlimited(t, p)
	btrfs("quota", "enable", dir)
	btrfs("quota", "rescan", "-w", dir)
	checkLimited(t, p, QuotaGroup)

	// A pod may make subvolumes of its own, as container runtimes do.
	create(t, p, 16*mib, QuotaAuto)
	nested := filepath.Join(p.Path(name), "nested")
	btrfs("subvolume", "create", nested)
	testkit.Must(t, os.WriteFile(filepath.Join(nested, "file"), nil, 0o600))
	btrfs("subvolume", "snapshot", "-r", nested, nested+"-snapshot")
	testkit.Must(t, p.Discard(name))
	testkit.Must(t, p.Purge(t.Context(), name))
}
