//go:build full

package provisionertest

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testTurnaround(t *testing.T, c *Cluster) {
	n := c.NewNode(t, func(node *v1.Node) { node.Name = "a.b." + strings.Repeat("c", 59) })
	n.Kubeconfig = c.UpstreamKubeconfig
	n.addDevice("Block")
	disktest.Tmpfs(t, n.Path("Filesystem"))
	n.Start()
	for _, mode := range []string{"Block", "Filesystem", "Block", "Filesystem"} {
		old := use(t, n, mode)
		n.Release(old)
		pv := awaitWiped(t, n, mode, old)
		var proof lifecycle.Proof
		testkit.Must(t, json.Unmarshal([]byte(pv.Annotations[localpv.AnnLastWipe]), &proof))
		if pv.Name != old.Name || proof.PVUID != old.UID || proof.Method == "" || proof.Verified == "" || proof.Started.IsZero() || proof.Seconds <= 0 {
			t.Errorf("after %s (%s): %s with %+v", old.Name, old.UID, pv.Name, proof)
		}
		n.AwaitEvent(old.Name, "VolumeDelete", "")
		n.AwaitEvent(old.Name, "VolumeWiped", proof.Method)
	}
	for _, sample := range []string{
		`persistentvolume_discovery_total{mode="Filesystem"} 6`,
		`persistentvolume_discovery_duration_seconds_count{mode="Filesystem"} 6`,
		`persistentvolume_delete_total{mode="Block",type="process"} 2`,
		`persistentvolume_delete_duration_seconds_count{capacity="500G",cleanup_command="/scripts/blkdiscard.sh",mode="Filesystem",type="process"} 2`,
		`apiserver_requests_total{method="create"} 6`,
		`apiserver_requests_duration_seconds_count{method="delete"}`,
		`proctable_running 0`, `proctable_succeeded 4`,
	} {
		n.awaitMetric("local_volume_provisioner_" + sample)
	}
}

func testNoDiscard(t *testing.T, c *Cluster) {
	n, ramfs := c.NewNode(t), t.TempDir()
	disktest.Mount(t, "none", ramfs, "ramfs")
	n.Link(disktest.LoopIn(t, ramfs, deviceSize).Path, "a")
	n.Start()
	pv := use(t, n, "a")
	n.Release(pv)
	awaitWiped(t, n, "a", pv)

	t.Log("upstream's default is still to be had")
	n.Stop()
	n.SetClass("blockCleanerCommand: [/scripts/quick_reset.sh]")
	n.Start()
	pv = use(t, n, "a")
	n.Release(pv)
	n.AwaitOffer("a", pv)
	wantSecret(t, n.Path("a"), true)
}

func testRetain(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.SetClass("dirtyVolumePolicy: Wipe")
	n.addDevice("device")
	disktest.Tmpfs(t, n.Path("mount"))
	n.Start()
	for _, entry := range []string{"device", "mount"} {
		pv := use(t, n, entry)
		n.Patch(pv, retain)
		n.Release(pv)
		n.AwaitState(entry, lifecycle.StateReleased, "retained")
		if n.Wipe(t.Context(), n.HostPath(entry)) == nil {
			t.Error("the wipe of a retained PV was accepted")
		}
		n.Delete(pv)
		n.awaitRefusal(entry, lifecycle.StateHeld, "retained")
		wantSecret(t, n.Path(entry), true)
	}
	testkit.Must(t, os.Remove(secretFile(n.Path("mount"))))
	n.AwaitOffer("mount")
	testkit.Must(t, n.Wipe(t.Context(), n.HostPath("device")))
	awaitWiped(t, n, "device")
}

func testWrongDisk(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	disk, other := disktest.Loop(t, deviceSize), disktest.Loop(t, deviceSize)
	disktest.Mkfs(t, "ext4", disk.Path)
	disktest.Mount(t, disk.Path, n.Path("mount"), "ext4")
	device := n.addDevice("device")
	n.Start()
	mountPV, devicePV := use(t, n, "mount"), use(t, n, "device")

	disktest.Unmount(t, n.Path("mount"))
	n.Link(other.Path, "device")
	writeSecret(t, n.Path("mount"))
	writeSecret(t, other.Path)
	n.Stop()
	n.Release(mountPV)
	n.Release(devicePV)
	n.Start()
	n.AwaitState("mount", lifecycle.StateVanished, "")
	n.AwaitState("device", lifecycle.StateFailed, "put the volume back")
	n.AwaitEvent(devicePV.Name, "VolumeReplaced", "")
	if n.Wipe(t.Context(), n.HostPath("device")) == nil {
		t.Error("the wipe of another disk was accepted")
	}
	wantSecret(t, n.Path("mount"), true)
	n.wantSame("mount", mountPV)

	disktest.Mount(t, disk.Path, n.Path("mount"), "ext4")
	awaitWiped(t, n, "mount", mountPV)

	// The wipe remains due after the PV is deleted and the disk is renamed.
	testkit.Must(t, os.Remove(n.Path("device")))
	n.Delete(devicePV)
	n.Link(device.Path, "renamed")
	awaitWiped(t, n, "renamed")
	wantSecret(t, other.Path, true)
}

func testSwappedLinks(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	own, spare := n.addDevice("bound"), n.addDevice("spare")
	n.Start()
	bound, free := use(t, n, "bound"), n.AwaitOffer("spare")
	restartWith := func(atBound, atSpare *disktest.Device) {
		n.Stop()
		n.Link(atBound.Path, "bound")
		n.Link(atSpare.Path, "spare")
		n.Start()
	}
	restartWith(spare, own)
	writeSecret(t, n.Path("bound"))
	n.AwaitGone(free)
	n.AwaitState("bound", lifecycle.StateFailed, "put the volume back")
	n.awaitRefusal("spare", lifecycle.StateInUse, bound.Name)

	restartWith(own, spare)
	n.awaitRefusal("spare", lifecycle.StateHeld, "a claim's data")
	testkit.Must(t, n.Wipe(t.Context(), n.HostPath("spare")))
	awaitWiped(t, n, "spare")
	wantSecret(t, own.Path, true)
}

func testFailingCleaner(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Set("cleanBytesPerSecond", "4Mi")
	n.SetClass(`blockCleanerCommand: [sh, -c, 'echo "cannot clean $LOCAL_PV_BLKDEVICE" | tr a-z A-Z; exit 3']`)
	n.addDevice("a")
	n.Start()
	pv := use(t, n, "a")
	n.Release(pv)
	n.AwaitEvent(pv.Name, "VolumeFailedDelete", "CANNOT CLEAN /")
	n.AwaitEvent(pv.Name, "VolumeFailedDelete", "exit status 3")
	n.awaitCondition("a", "VolumeFailedDelete")
	n.awaitMetric(`local_volume_provisioner_persistentvolume_delete_failed_total{mode="Block",type="process"}`)

	n.SetClass("blockCleanerCommand: [sleep, '600']", "cleanTimeout: 100ms")
	n.AwaitState("a", lifecycle.StateFailed, "cleanTimeout (100ms)")
	n.wantSame("a", pv)

	n.SetClass("blockCleaner: {method: random, passes: 50}")
	n.AwaitEvent(pv.Name, "VolumeCleaning", "")
	n.Stop()
	n.Set("cleanBytesPerSecond", "")
	n.SetClass("blockCleaner: {method: zero}")
	n.Start()
	awaitWiped(t, n, "a", pv)
}

// startWipe releases a volume "a", and returns while a gate is cleaning it.
func startWipe(t *testing.T, n *Node) (gate, *v1.PersistentVolume) {
	t.Helper()
	n.Kubeconfig = n.Cluster.UpstreamKubeconfig
	g := newGate(n)
	disktest.Tmpfs(t, n.Path("a"))
	n.Start()
	pv := use(t, n, "a")
	n.Release(pv)
	g.awaitRuns(1)
	return g, pv
}

func testDeleteFails(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		if onPVs(r, http.MethodDelete) {
			return forbidden()
		}
		return next.RoundTrip(r)
	}
	g, pv := startWipe(t, n)
	g.open()
	n.AwaitEvent(pv.Name, "VolumeFailedDelete", "not today")
	n.Stop()

	// Another client always deletes first, and a finalizer holds the PV for a while.
	var deletes atomic.Int32
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		resp, err := next.RoundTrip(r)
		if err == nil && onPVs(r, http.MethodDelete) && resp.StatusCode == http.StatusOK {
			deletes.Add(1)
			resp.StatusCode = http.StatusNotFound
		}
		return resp, err
	}
	n.Patch(pv, `{"metadata":{"finalizers":["example.com/hold"]}}`)
	n.Start()
	n.AwaitState("a", lifecycle.StateReleased, "being deleted")
	n.Patch(pv, `{"metadata":{"finalizers":null}}`)
	awaitWiped(t, n, "a", pv)
	g.awaitRuns(1)
	if got := deletes.Load(); got != 1 {
		t.Errorf("deleted %d times, want once", got)
	}
}

func testOutage(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	g, pv := startWipe(t, n)
	// The controllers too, because they would be slow to reconnect.
	c.In(t).Kill(controlplane.ControllerManager, controlplane.APIServer)
	g.open()
	n.AwaitState("a", lifecycle.StateFailed, "delete PersistentVolume")
	n.addDevice("new")
	n.AwaitState("new", lifecycle.StateFailed, "")
	c.In(t).Resume(controlplane.APIServer, controlplane.ControllerManager)
	awaitWiped(t, n, "a", pv)
	n.AwaitOffer("new")
	g.awaitRuns(1)
}

// patchBefore patches the PV of the entry "a" just before the provisioner's first
// request of that method for it.
func patchBefore(t *testing.T, n *Node, method, patch string) {
	name := localpv.Name("a", n.Object.Name, n.Class)
	var once sync.Once
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		switch {
		case onPVs(r, http.MethodGet) && r.URL.Query().Has("sendInitialEvents"):
			// The provisioner then lists and watches in separate requests.
			return &http.Response{StatusCode: http.StatusUnprocessableEntity, Body: http.NoBody}, nil
		case onPVs(r, http.MethodGet) && r.URL.Query().Has("watch"): // keep the cache stale
			<-r.Context().Done()
		case onPVs(r, method) && strings.HasSuffix(r.URL.Path, name):
			once.Do(func() {
				if _, err := n.Cluster.Client.CoreV1().PersistentVolumes().Patch(t.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
					t.Error(err)
				}
			})
		}
		return next.RoundTrip(r)
	}
}

func testLastMoment(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	disktest.Tmpfs(t, n.Path("a"))
	n.upstreamPV("a", "64Mi")
	n.Release(use(t, n, "a"))
	patchBefore(t, n, http.MethodGet, retain)
	n.Start()
	n.AwaitState("a", lifecycle.StateFailed, "has changed since it was released")
	wantSecret(t, n.Path("a"), true)
}

func testPreconditions(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	pv := n.upstreamPV("a", "64Mi") // of a disk that is not there
	n.AwaitOffer("a")
	patchBefore(t, n, http.MethodDelete, `{"spec":{"claimRef":{"namespace":"default","name":"quick"}}}`)
	n.Start()
	n.awaitMetric(`apiserver_requests_failed_total{method="delete"}`)
	n.wantSame("a", pv)
}

func testDeletedByHand(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Kubeconfig = c.UpstreamKubeconfig
	n.addDevice("a")
	n.Start()
	pv := n.AwaitOffer("a")
	n.Delete(pv)
	n.AwaitOffer("a", pv)

	t.Log("the PV first, then its claim")
	pv = use(t, n, "a")
	testkit.Must(t, c.Client.CoreV1().PersistentVolumes().Delete(t.Context(), pv.Name, metav1.DeleteOptions{}))
	n.AwaitState("a", lifecycle.StateBound, "being deleted")
	wantSecret(t, n.Path("a"), true)
	n.Release(pv)
	awaitWiped(t, n, "a", pv)

	t.Log("a whole life while the provisioner is down")
	n.Stop()
	pv = use(t, n, "a")
	n.Release(pv)
	n.Delete(pv)
	n.Start()
	awaitWiped(t, n, "a", pv)

	t.Log("last seen bound: it may have been retained since")
	pv = use(t, n, "a")
	n.AwaitState("a", lifecycle.StateBound, "")
	n.Stop()
	n.Release(pv)
	n.Delete(pv)
	for _, policy := range []string{"Offer", "Wipe"} {
		n.Stop()
		n.SetClass("dirtyVolumePolicy: " + policy)
		n.Start()
		n.awaitRefusal("a", lifecycle.StateHeld, "a claim's data")
	}
	testkit.Must(t, n.Wipe(t.Context(), n.HostPath("a")))
	awaitWiped(t, n, "a", pv)
}

func testInterruptedWipe(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	g, pv := startWipe(t, n)
	n.Delete(pv)
	n.Await("the deletion is seen", func() bool { return n.Entries()[0].PV == "" })
	g.awaitRuns(1)
	n.Stop()
	n.Config.StateDir = t.TempDir() // which takes over the directory's records
	n.Start()
	g.awaitRuns(2)
	n.awaitRefusal("a", lifecycle.StateCleaning, "")
	g.open()
	awaitWiped(t, n, "a", pv)
}

func testAvailableDuringWipe(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	g, pv := startWipe(t, n)
	n.Patch(pv, retain)
	n.awaitMetric("proctable_running 0")
	n.Patch(pv, `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	g.awaitRuns(2)
	n.Patch(pv, `{"spec":{"claimRef":null}}`)
	n.AwaitGone(pv)
	n.awaitRefusal("a", lifecycle.StateCleaning, "")
	g.open()
	awaitWiped(t, n, "a", pv)
}

// useByHand binds and deletes a claim through a manually created PV, and expects the data to be
// retained.
func useByHand(t *testing.T, n *Node, entry string) {
	t.Helper()
	n.upstreamPV(entry, "1Mi", func(pv *v1.PersistentVolume) {
		pv.Annotations, pv.Spec.PersistentVolumeReclaimPolicy = nil, v1.PersistentVolumeReclaimRetain
	})
	pv := use(t, n, entry)
	n.Start()
	n.AwaitState(entry, lifecycle.StateInUse, pv.Name)
	n.Release(pv)
	n.Delete(pv)
	n.awaitRefusal(entry, lifecycle.StateHeld, "retained")
	wantSecret(t, n.Path(entry), true)
}

func testClaimedByHand(t *testing.T, c *Cluster) {
	for _, policy := range []string{"Hold", "Wipe"} { // which would offer, or wipe, a device that looks blank
		n := c.NewNode(t)
		n.SetClass("dirtyVolumePolicy: " + policy)
		n.addDevice("a")
		useByHand(t, n, "a")
		testkit.Must(t, n.Wipe(t.Context(), n.HostPath("a")))
		awaitWiped(t, n, "a")
	}
}

func testRescuedByHand(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	g, pv := startWipe(t, n)
	n.Stop()
	n.Delete(pv)
	useByHand(t, n, "a")
	g.awaitRuns(1)
}
