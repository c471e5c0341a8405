package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestStorage tests the provisioner inside a node. Its steps share the node, and the last one
// uninstalls it.
func TestStorage(t *testing.T) {
	t.Parallel()
	needNode(t)
	testenv.Need(t, "loop", "mkfs.ext4", "mkfs.btrfs", "btrfs")
	disk, spare, limited := testenv.LoopDevice(t, 32<<20), testenv.LoopDevice(t, 8<<20), testenv.LoopDevice(t, 256<<20)
	discovery, pool, config := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "node.yaml")
	disktest.Mkfs(t, "btrfs", limited)
	disktest.Mount(t, limited, pool, "btrfs")
	disktest.Run(t, "btrfs", "quota", "enable", pool)
	disktest.Run(t, "btrfs", "quota", "rescan", "-w", pool)
	if err := os.WriteFile(config, fmt.Appendf(nil, `apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
kubelet: {volumeStatsAggPeriod: 1s}
disks:
  storageClassMap:
    ssd: {hostDir: %s}
  directoryClassMap:
    limited: {hostDir: %s, quota: Required, reclaimPolicy: Retain}
`, discovery, pool), 0o600); err != nil {
		t.Fatal(err)
	}
	n := newNode(t)
	n.flags = []string{"--config", config}
	n.up()
	step := func(name string, test func(*node)) {
		t.Run(name, func(t *testing.T) {
			sub := *n
			sub.t = t
			test(&sub)
		})
	}
	step("a disk is offered, used, measured, wiped and offered again", func(n *node) { testDiskLoop(n, disk, discovery) })
	step("a disk of no class is wiped only without a volume", func(n *node) { testWipeSpare(n, spare) })
	step("a directory is limited, expanded and retained", testLimitedDirectory)
	step("a claim in the manifest directory gets a directory", testDefaultClass)
}

// awaitVolumeStats waits until the Summary has stats for the volume of a pod that ok accepts.
func awaitVolumeStats(n *node, pod string, ok func(statsapi.FsStats) error) {
	n.t.Helper()
	n.eventually("the volume of "+pod+" is measured", func() error {
		_, stats, err := n.summary(pod)
		if err != nil {
			return err
		}
		for _, v := range stats.VolumeStats {
			if v.PVCRef != nil {
				return ok(v.FsStats)
			}
		}
		return errors.New("the Summary has no claim")
	})
}

func absent(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(errors.New(path+" is there"), err)
	}
	return nil
}

func testDiskLoop(n *node, device, discovery string) {
	t, link := n.t, filepath.Join(discovery, "one")
	disktest.Mkfs(t, "ext4", device)
	disktest.Link(t, device, link)
	name := n.disk(link, lifecycle.StateHeld).Name
	if n.wipe(name, "no", false, "nothing was wiped"); isZero(t, device) {
		t.Fatal("wiped without consent")
	}
	n.wipe(name, "yes", true, "is wiped")
	first := n.disk(device, lifecycle.StateOffered)

	n.write("tenant.yaml", claimAndPod("tenant", "16Mi", "storageClassName: ssd"))
	n.running("tenant-edge-1")
	n.kubectl("exec", "tenant-edge-1", "--", "/demo", "burn", "disk", "/data/secret", "4Mi")
	awaitVolumeStats(n, "tenant-edge-1", func(s statsapi.FsStats) error {
		return errors.Join(near(s.UsedBytes, 4<<20, 8<<20), near(s.CapacityBytes, 16<<20, 32<<20))
	})
	n.disk(device, lifecycle.StateBound)
	n.wipe(name, "yes", false, "claim default/tenant has it")

	n.remove("tenant.yaml")
	n.ended("tenant-edge-1")
	n.kubectl("delete", "pvc", "tenant")
	again := n.disk(device, lifecycle.StateOffered)
	if first.LastWipe == nil || again.LastWipe == nil || !again.LastWipe.Started.After(first.LastWipe.Started) {
		t.Errorf("the wipes on record: %+v, then %+v; want a new one", first.LastWipe, again.LastWipe)
	}
	if !isZero(t, device) {
		t.Error("the disk is offered again with bytes of its last claim")
	}
	n.kubectlIn(claimAndPod("next", "16Mi", "storageClassName: ssd"), "apply", "-f", "-")
	n.running("next")
	n.kubectl("delete", "pod/next", "pvc/next")
	n.disk(device, lifecycle.StateOffered)
}

func testWipeSpare(n *node, device string) {
	disktest.Mkfs(n.t, "ext4", device)
	n.kubectlIn(diskVolume("by-hand", device, "Block", "", "8Mi"), "apply", "-f", "-")
	n.wipe(device, "yes", false, "is not wiped")
	n.kubectl("delete", "pvc/by-hand", "pv/by-hand")
	if n.wipe(device, "yes", true, "is wiped"); !isZero(n.t, device) {
		n.t.Error("bytes are left")
	}
	n.disk(device, lifecycle.StateFree)
}

func testLimitedDirectory(n *node) {
	apply := func(size string) {
		n.kubectlIn(claimAndPod("small", size, "storageClassName: limited"), "apply", "-f", "-")
	}
	n.kubectlIn(claimAndPod("huge", "1Ti", "storageClassName: limited"), "apply", "-f", "-")
	n.disk("default/huge", lifecycle.StateFailed)
	n.kubectl("delete", "pod/huge", "pvc/huge")
	apply("8Mi")
	n.running("small")
	if out, _ := n.tryKubectl("", "exec", "small", "--", "/demo", "burn", "disk", "/data/first", "12Mi"); !strings.Contains(out, "quota exceeded") {
		n.t.Errorf("12 MiB into a volume of 8: %s", out)
	}
	apply("1Ti")
	n.eventually("status reports the lack of capacity", func() error { return containsAll(fmt.Sprint(n.report().Problems), "insufficient capacity") })
	apply("32Mi")
	n.kubectl("wait", "pvc/small", "--for=jsonpath={.status.capacity.storage}=32Mi", "--timeout=3m")
	n.kubectl("exec", "small", "--", "/demo", "burn", "disk", "/data/second", "12Mi")
	awaitVolumeStats(n, "small", func(s statsapi.FsStats) error { return near(s.CapacityBytes, 32<<20, 32<<20) })

	n.kubectl("delete", "pod/small", "pvc/small")
	row := n.disk("default/small", lifecycle.StateReleased)
	n.kubectl("delete", "pv", row.PV)
	n.disk(row.Path, lifecycle.StateHeld)
	n.wipe(row.Name, "yes", true, "is deleted")
	if err := absent(row.Path); err != nil {
		n.t.Error(err)
	}
}

func testDefaultClass(n *node) {
	n.write("kept.yaml", claimAndPod("kept", "1Mi", ""))
	n.write("gone.yaml", claimAndPod("gone", "1Mi", ""))
	n.running("kept-edge-1")
	n.running("gone-edge-1")
	n.kubectl("exec", "kept-edge-1", "--", "/demo", "write", "/data/note", "still here")
	kept, gone := n.disk("default/kept", lifecycle.StateBound), n.disk("default/gone", lifecycle.StateBound)

	kill(n.t, n.report().PID)
	n.remove("gone.yaml")
	n.remove("kept.yaml")
	n.up()
	n.ended("kept-edge-1")
	n.write("kept.yaml", claimAndPod("kept", "1Mi", ""))
	n.running("kept-edge-1")
	if err := containsAll(n.kubectl("exec", "kept-edge-1", "--", "/demo", "cat", "/data/note"), "still here"); err != nil {
		n.t.Errorf("after its file was removed and restored: %v", err)
	}
	n.kubectl("delete", "pvc", "gone")
	n.eventually("the data is deleted with its claim", func() error { return absent(gone.Path) })

	if err := containsAll(n.holdfast("backup", n.t.TempDir()), "Skipped: the data of claim default/kept"); err != nil {
		n.t.Error(err)
	}
	retained := "the data of the directory volumes in " + filepath.Join(n.root, "volumes") + " is kept"
	if err := containsAll(n.holdfast("uninstall", "--yes"), retained); err != nil {
		n.t.Error(err)
	}
	note, err := os.ReadFile(filepath.Join(kept.Path, "note"))
	if err != nil || !strings.Contains(string(note), "still here") {
		n.t.Errorf("after uninstall the volume has %q, %v", note, err)
	}
}
