//go:build full

package provisionertest

import (
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/reconciler/ledger"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDataSafety(t *testing.T) {
	runAll(t, startAsRoot(t), map[string]func(*testing.T, *Cluster){
		"pods are not visible":                   testPodsNotVisible,
		"a cleaner that only removes signatures": testWipefsCleaner,
		"used while on offer":                    testUsedWhileOffered,
		"used while on offer, and claimed first": testClaimWinsTheRace,
		"the class changes its reclaim policy":   testClassPolicy,
		"a wipe resumes":                         testWipeResumes,
	})
}

func testPodsNotVisible(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.addDevice("a")
	n.Start()
	n.AwaitEvent(n.Object.Name, "ProvisionerCannotSeePods", "/var/lib/kubelet/pods")
	n.awaitMetric("holdfast_provisioner_pods_visible 0")
	if warnings := n.Warnings(); len(warnings) != 1 || !strings.Contains(warnings[0], "HostToContainer") {
		t.Errorf("warnings: %q", warnings)
	}
	pv := use(t, n, "a")
	n.Release(pv)
	awaitWiped(t, n, "a", pv)
}

func testWipefsCleaner(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.SetClass(`blockCleanerCommand: [sh, -c, 'wipefs -a "$LOCAL_PV_BLKDEVICE"']`)
	device := n.addDevice("a")
	n.Start()
	pv := n.Bind("a")
	disktest.Mkfs(t, "ext4", device.Path)
	n.Release(pv)
	n.AwaitOffer("a", pv)
	inv := diskprobe.New()
	if found, err := inv.Recheck(t.Context(), inv.Inspect(t.Context(), device.Path)); err != nil || !found.Empty {
		t.Errorf("the offered device holds %s (%v), which a kubelet does not format", found.Content, err)
	}
}

func local(path string) v1.PersistentVolumeSource {
	return v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: path}}
}

func testUsedWhileOffered(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.SetClass("dirtyVolumePolicy: Wipe", `allowedSignatures: ["*"]`)
	formatted := n.addDevice("formatted")
	n.addDevice("raw")
	disktest.Tmpfs(t, n.Path("files"))
	disktest.Tmpfs(t, n.Path("mounted"))
	n.Start()
	for entry, change := range map[string]func(){
		"formatted": func() { disktest.Mkfs(t, "ext4", formatted.Path); writeSecret(t, formatted.Path) },
		"raw":       func() { writeSecret(t, n.Path("raw")) },
		"files":     func() { writeSecret(t, n.Path("files")) },
	} {
		pv := n.AwaitOffer(entry)
		change()
		n.AwaitGone(pv)
		n.awaitRefusal(entry, lifecycle.StateHeld, "while no claim had it")
		wantSecret(t, n.Path(entry), true)
		testkit.Must(t, n.Wipe(t.Context(), n.HostPath(entry)))
		awaitWiped(t, n, entry)
	}

	pv, elsewhere := n.AwaitOffer("mounted"), t.TempDir()
	disktest.Bind(t, n.Path("mounted"), elsewhere)
	n.AwaitGone(pv)
	n.awaitRefusal("mounted", lifecycle.StateInUse, elsewhere)
	disktest.Unmount(t, elsewhere)
	n.AwaitOffer("mounted")

	t.Log("while the provisioner is down")
	n.Stop()
	pv = n.AwaitOffer("raw")
	writeSecret(t, n.Path("raw"))
	n.Start()
	n.AwaitGone(pv)
	n.awaitRefusal("raw", lifecycle.StateHeld, "while no claim had it")
}

func testClaimWinsTheRace(t *testing.T, c *Cluster) {
	for _, kubeconfig := range []string{c.HoldfastKubeconfig, c.UpstreamKubeconfig} {
		n, srv := c.NewNode(t), t.TempDir()
		n.Kubeconfig, n.Config.PodsDir = kubeconfig, t.TempDir()
		device := n.addDevice("a")
		n.Start()
		n.AwaitOffer("a")
		n.Stop()
		disktest.Mkfs(t, "ext4", device.Path)
		disktest.Mount(t, device.Path, srv, "ext4")
		writeSecret(t, srv)
		pv := n.Bind("a")
		n.Start()
		n.AwaitEvent(pv.Spec.ClaimRef.Name, "VolumePreserved", "outside Kubernetes")
		disktest.Unmount(t, srv)
		n.Release(pv)
		if kubeconfig == c.HoldfastKubeconfig {
			n.AwaitState("a", lifecycle.StateReleased, "retained")
			wantSecret(t, device.Path, true)
			n.Patch(pv, `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
		} else {
			n.AwaitState("a", lifecycle.StateHeld, "retained")
			wantSecret(t, device.Path, true)
			testkit.Must(t, n.Wipe(t.Context(), n.HostPath("a")))
		}
		awaitWiped(t, n, "a", pv)
		n.Stop()
	}
}

// setPolicy recreates the node's StorageClass, whose reclaim policy is immutable.
func (n *Node) setPolicy(policy v1.PersistentVolumeReclaimPolicy) {
	n.t.Helper()
	testkit.Must(n.t, n.Cluster.Client.StorageV1().StorageClasses().Delete(n.t.Context(), n.Class, metav1.DeleteOptions{}))
	n.AddStorageClass(n.Class, func(sc *storagev1.StorageClass) { sc.ReclaimPolicy = &policy })
}

func (n *Node) awaitPolicy(entry string, want v1.PersistentVolumeReclaimPolicy) {
	n.t.Helper()
	n.AwaitPV(entry, "has the policy "+string(want), func(pv *v1.PersistentVolume) bool { return pv.Spec.PersistentVolumeReclaimPolicy == want })
}

func testClassPolicy(t *testing.T, c *Cluster) {
	for _, kubeconfig := range []string{c.HoldfastKubeconfig, c.UpstreamKubeconfig} {
		n := c.NewNode(t)
		n.Kubeconfig = kubeconfig
		n.addDevice("free")
		n.addDevice("bound")
		n.Start()
		n.AwaitOffer("free")
		n.Bind("bound")
		n.AwaitState("bound", lifecycle.StateBound, "")
		for _, policy := range []v1.PersistentVolumeReclaimPolicy{"Retain", "Delete", "Retain"} {
			n.setPolicy(policy)
			n.awaitPolicy("free", policy)
			n.AwaitState("free", lifecycle.StateOffered, "")
			n.Await("the policy has settled", func() bool {
				return !slices.ContainsFunc(n.Entries(), func(s lifecycle.Status) bool { return s.Reason != "" })
			})
		}
		n.awaitPolicy("bound", "Delete")
		n.Stop()
	}
}

func testWipeResumes(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Config.StateDir = t.TempDir()
	n.Set("cleanBytesPerSecond", "256Ki")
	n.SetClass("blockCleaner: {method: zero}")
	device := n.addDevice("a")
	n.Start()
	pv := use(t, n, "a")
	n.Release(pv)
	var offset int64
	n.Await("a checkpoint is recorded", func() bool {
		records := ledger.New(n.Config.StateDir)
		if records.Load() == nil {
			offset = records.Select(func(*lifecycle.Record) bool { return true })[0].Checkpoint.Offset
		}
		return offset > 0
	})
	n.Stop()

	written := func() int64 {
		inv := diskprobe.New()
		found, err := inv.Recheck(t.Context(), inv.Inspect(t.Context(), device.Path))
		testkit.Must(t, err)
		return int64(found.Writes.Sectors) * 512
	}
	before := written()
	n.Set("cleanBytesPerSecond", "")
	n.Start()
	awaitWiped(t, n, "a", pv)
	if got := written() - before; got > deviceSize-offset {
		t.Errorf("wrote %d bytes after a checkpoint at %d of %d", got, offset, deviceSize)
	}
}
