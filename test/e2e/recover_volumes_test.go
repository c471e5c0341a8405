//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func mountRejected(n *node, pod, why string) {
	n.t.Helper()
	n.eventually("the volume of "+pod+" is not mounted", func() error {
		return containsAll(n.kubectl("get", "events", "--field-selector", "involvedObject.name="+pod), why)
	})
}

func TestDiskAfterRestoreAndReinstall(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	disk, spare, discovery := testenv.LoopDevice(t, 32<<20), testenv.LoopDevice(t, 16<<20), t.TempDir()
	n, backup := newNode(t), filepath.Join(t.TempDir(), "backup.tar.gz")
	link := func(device, name string) {
		disktest.Link(t, device, filepath.Join(discovery, name))
		t.Cleanup(func() { _ = os.Remove(filepath.Join(discovery, name)) }) // before another test gets the device
	}
	link(disk, "disk")
	n.configureDisks("storageClassMap: {disk: {hostDir: " + discovery + ", dirtyVolumePolicy: Wipe}}")
	n.up()
	n.startOn("disk", "old")
	n.holdfast("backup", backup)
	n.kubectl("delete", "pod/old", "pvc/old")
	n.startOn("disk", "new")
	n.putNote("new", "the newer claim's")

	t.Log("the restored claim does not get the disk")
	n.holdfast("down")
	n.holdfast("restore", backup)
	n.up()
	n.awaitProblem(health.VolumeStale, "")
	mountRejected(n, "old", "older backup")
	n.followRemedy(health.VolumeStale, "")
	n.kubectl("delete", "pod/old")
	n.awaitEnd(health.VolumeStale, "")
	n.awaitProblem(health.VolumeHeld, "")

	t.Log("its owner does, even after a reinstallation, and although a spare disk fits better")
	n.wantOutput(n.holdfast("uninstall", "--yes"), "no disk was wiped; "+n.root+"/disk-records tells the next node")
	link(spare, "spare")
	n.up()
	n.disk(spare, lifecycle.StateOffered)
	n.startOn("disk", "new")
	n.wantNote("new", "the newer claim's")

	t.Log("a claim does not grow beyond its disk")
	n.kubectlIn(claimAndPod("new", "10Gi", "storageClassName: disk"), "apply", "-f", "-")
	n.eventually("the expansion is rejected", func() error {
		return containsAll(n.kubectl("get", "pvc/new", "-o", "jsonpath={.status.capacity.storage} {.status.conditions}"), "32Mi ", "has only 32Mi")
	})
}

func TestPoolAfterAccidents(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	device, point, bigger := testenv.LoopDevice(t, 64<<20), t.TempDir(), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, point, "ext4")
	pool := filepath.Join(point, "pool")
	classes := func(dir string) string {
		return fmt.Sprintf("directoryClassMap: {local-path: {hostDir: %[1]s}, hard: {hostDir: %[1]s, quota: Image}}", dir)
	}
	n := newNode(t)
	n.configureDisks(classes(pool))
	n.up()
	n.startOn("local-path", "plain")
	n.startOn("hard", "image")
	n.putNote("plain", "plain rows")
	n.putNote("image", "image rows")
	if out, _ := n.tryKubectl("", "exec", "image", "--", "/demo", "burn", "disk", "/data/big", "6Mi"); !strings.Contains(out, "no space left") {
		t.Errorf("6 MiB into an image of 4: %s", out)
	}

	t.Log("a claim is deleted by mistake")
	n.kubectl("delete", "pod/plain", "pvc/plain")
	n.eventually("it is undeleted", func() error {
		out, _ := n.run("", holdfastBin, "--root-dir", n.root, "disks", "undelete", "default/plain")
		return containsAll(out, "out of the trash")
	})
	n.startOn("local-path", "plain")
	n.wantNote("plain", "plain rows")

	t.Log("the store is lost, and the pool's disk is mounted late")
	n.holdfast("down")
	n.holdfast("restore", "--empty")
	disktest.Unmount(t, point)
	n.up()
	n.kubectlIn(claimAndPod("plain", "4Mi", ""), "apply", "-f", "-")
	n.awaitProblem(health.PoolHeld, "")
	n.disk("default/plain", lifecycle.StateFailed)
	disktest.Mount(t, device, point, "ext4")
	n.startOn("hard", "image")
	n.wantNote("plain", "plain rows")
	n.wantNote("image", "image rows")

	t.Log("the pool is moved")
	n.holdfast("down")
	n.holdfast("disks", "move", pool, bigger)
	disktest.Unmount(t, point)
	n.configureDisks(classes(bigger))
	n.up()
	n.wantNote("plain", "plain rows")
	n.wantNote("image", "image rows")
	if row := n.disk("default/image", lifecycle.StateBound); row.Limit == "" || row.Used == 0 || !strings.HasPrefix(row.Path, bigger) {
		t.Errorf("got %+v, want a limited volume in %s with its usage", row, bigger)
	}
}

// A cluster may be using an exported volume, whatever the node's restored store says.
func TestExportedVolumeAfterRestore(t *testing.T) {
	t.Parallel()
	n, dir := newNode(t), t.TempDir()
	n.up()
	n.startOn("local-path", "db")
	n.holdfast("backup", filepath.Join(dir, "older.tar.gz"))
	n.holdfast("export", filepath.Join(dir, "export"))
	n.holdfast("down")
	n.holdfast("restore", filepath.Join(dir, "older.tar.gz"))
	n.up()
	n.eventually("the volume is retained", func() error {
		return containsAll(n.kubectl("get", "pv", "-o", "jsonpath={.items[*].spec.persistentVolumeReclaimPolicy}"), "Retain")
	})
}
