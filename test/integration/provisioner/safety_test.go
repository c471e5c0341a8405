//go:build full

package provisionertest

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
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
		"a container outlives its claim":          testContainerOutlivesClaim,
		"pods are not visible":                    testPodsNotVisible,
		"a cleaner that only removes signatures":  testWipefsCleaner,
		"a Job that wipes nothing":                testIdleJob,
		"another PV by a second path":             testSecondPath,
		"a pool on a discovered mount":            testPoolOnEntry,
		"used while on offer":                     testUsedWhileOffered,
		"used while on offer, and claimed first":  testClaimWinsTheRace,
		"the class changes its reclaim policy":    testClassPolicy,
		"claimed before the class change is seen": testClassPolicyRace,
		"the root directory of a mount point":     testRootDirectory,
		"a wipe resumes":                          testWipeResumes,
	})
}

// pod simulates the kubelet setting up the volume of an entry for a pod.
func (n *Node) pod(entry string, pv *v1.PersistentVolume) (stop func()) {
	if device, err := os.Readlink(n.Path(entry)); err == nil {
		return disktest.PodWithDevice(n.t, n.Config.PodsDir, string(pv.UID), pv.Name, device)
	}
	return disktest.PodWithMount(n.t, n.Config.PodsDir, string(pv.UID), pv.Name, n.Path(entry))
}

func testContainerOutlivesClaim(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Config.PodsDir = t.TempDir()
	n.addDevice("device")
	disktest.Tmpfs(t, n.Path("mount"))
	n.Start()
	for _, entry := range []string{"device", "mount"} {
		n.AwaitOffer(entry)
		pv := n.Bind(entry)
		stop := n.pod(entry, pv)
		writeSecret(t, n.Path(entry))
		n.Release(pv)
		n.AwaitState(entry, lifecycle.StateReleased, "pod")
		n.AwaitEvent(pv.Name, "VolumeInUse", string(pv.UID))

		t.Log("neither a restart nor the deletion of the PV ends the wait")
		n.Stop()
		n.Delete(pv)
		n.Start()
		n.awaitRefusal(entry, lifecycle.StateInUse, "not wiped yet")
		wantSecret(t, n.Path(entry), true)
		stop()
		awaitWiped(t, n, entry, pv)
	}

	t.Log("without mount propagation only the mount point's name is visible")
	pv := n.Bind("mount")
	dir := n.Config.PodsDir + "/uid/volumes/kubernetes.io~local-volume/" + pv.Name
	testkit.Must(t, os.MkdirAll(dir, 0o750))
	writeSecret(t, n.Path("mount"))
	n.Release(pv)
	n.AwaitState("mount", lifecycle.StateReleased, "pod with UID uid")
	wantSecret(t, n.Path("mount"), true)
	testkit.Must(t, os.Remove(dir))
	awaitWiped(t, n, "mount", pv)
	if warnings := n.Warnings(); len(warnings) > 0 {
		t.Errorf("warnings: %q", warnings)
	}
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

// claimByHand creates a Retain PV for source that holds a claim's data.
func (n *Node) claimByHand(source v1.PersistentVolumeSource) *v1.PersistentVolume {
	n.t.Helper()
	return n.upstreamPV("by-hand", "1Mi", func(pv *v1.PersistentVolume) {
		pv.Annotations, pv.Spec.PersistentVolumeSource, pv.Spec.PersistentVolumeReclaimPolicy = nil, source, v1.PersistentVolumeReclaimRetain
		pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "default", Name: "deleted", UID: "1"}
	})
}

func local(path string) v1.PersistentVolumeSource {
	return v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: path}}
}

func testSecondPath(t *testing.T, c *Cluster) {
	for name, setUp := range map[string]func(n *Node, other string) v1.PersistentVolumeSource{
		"link to the device": func(n *Node, other string) v1.PersistentVolumeSource {
			testkit.Must(t, os.Symlink(n.addDevice("a").Path, other))
			return local(other)
		},
		"partition": func(n *Node, _ string) v1.PersistentVolumeSource {
			return local(n.addDevice("a").Partition(1, 4<<20, 8<<20))
		},
		"directory in the mount, by host path": func(n *Node, _ string) v1.PersistentVolumeSource {
			disktest.Tmpfs(t, n.Path("a"))
			return local(n.HostPath("a/data"))
		},
		"hostPath above the source of a bind mount": func(n *Node, other string) v1.PersistentVolumeSource {
			disktest.Tmpfs(t, other)
			disktest.Bind(t, other+"/share", n.Path("a"))
			return v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: other}}
		},
	} {
		t.Log(name)
		n := c.NewNode(t)
		n.Config.DiscoveryPeriod = time.Hour // the PV alone must trigger the withdrawal
		source := setUp(n, t.TempDir()+"/other")
		n.Start()
		offer := n.AwaitOffer("a")
		n.Stop()
		n.SetClass("dirtyVolumePolicy: Wipe") // earlier, it would have removed the partition
		n.Start()
		n.awaitReady()
		byHand := n.claimByHand(source)
		n.AwaitGone(offer)
		writeSecret(t, n.Path("a"))
		n.awaitRefusal("a", lifecycle.StateInUse, byHand.Name)
		n.deleteAnyPV(byHand)
		n.awaitRefusal("a", lifecycle.StateHeld, "wipe it")
		wantSecret(t, n.Path("a"), true)
		n.Stop()
	}

	t.Log("the provisioner's own claim came first")
	n := c.NewNode(t)
	device := n.addDevice("a")
	n.Start()
	pv := use(t, n, "a")
	byHand := n.claimByHand(local(device.Path))
	n.Release(pv)
	n.AwaitState("a", lifecycle.StateFailed, byHand.Name)
	n.deleteAnyPV(byHand)
	n.AwaitState("a", lifecycle.StateHeld, "another PersistentVolume")
	wantSecret(t, device.Path, true)
	testkit.Must(t, n.Wipe(t.Context(), n.HostPath("a")))
	awaitWiped(t, n, "a", pv)
}

func (n *Node) deleteAnyPV(pv *v1.PersistentVolume) {
	n.t.Helper()
	testkit.Must(n.t, n.Cluster.Client.CoreV1().PersistentVolumes().Delete(n.t.Context(), pv.Name, metav1.DeleteOptions{}))
}

func testPoolOnEntry(t *testing.T, c *Cluster) {
	n, link := c.NewNode(t), t.TempDir()+"/link"
	disktest.Tmpfs(t, n.Path("a"))
	testkit.Must(t, os.Symlink(n.Path("a"), link))
	n.SetClass("dirtyVolumePolicy: Wipe")
	n.Set("directoryClassMap", "pool-"+n.Class+": {hostDir: "+link+"/pool}")
	n.Start()
	n.awaitRefusal("a", lifecycle.StateInUse, "directory volumes")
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

func testClassPolicyRace(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.addDevice("a")
	n.Start()
	n.AwaitOffer("a")
	n.Stop()
	n.setPolicy("Retain")
	pv := use(t, n, "a")
	n.Release(pv)
	n.Start()
	n.awaitPolicy("a", "Retain")
	n.AwaitState("a", lifecycle.StateReleased, "retained")
	wantSecret(t, n.Path("a"), true)
}

func testRootDirectory(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	dir := n.Path("a")
	disktest.Tmpfs(t, dir)
	testkit.Must(t, errors.Join(os.Chown(dir, 1000, 1000), unix.Chmod(dir, 0o750)))
	n.Start()
	for _, retained := range []bool{false, true} {
		pv := n.Bind("a")
		testkit.Must(t, errors.Join(os.Chown(dir, 7, 7), unix.Chmod(dir, 0o2700), unix.Setxattr(dir, "user.note", []byte(secret), 0)))
		if retained { // and empty, so that it is offered without a wipe
			n.Patch(pv, retain)
		}
		if n.Release(pv); retained {
			n.Delete(pv)
		}
		n.AwaitOffer("a", pv)
		var stat unix.Stat_t
		testkit.Must(t, unix.Stat(dir, &stat))
		if _, err := unix.Getxattr(dir, "user.note", nil); stat.Uid != 1000 || stat.Gid != 1000 || stat.Mode&0o7777 != 0o750 || !errors.Is(err, unix.ENODATA) {
			t.Errorf("retained %v: owner %d:%d, mode %o, attribute: %v", retained, stat.Uid, stat.Gid, stat.Mode, err)
		}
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
