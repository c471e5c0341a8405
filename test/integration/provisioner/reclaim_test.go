//go:build full

package provisionertest

import (
	"encoding/json"
	"net/http"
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
