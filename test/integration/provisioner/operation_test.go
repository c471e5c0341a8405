//go:build full

package provisionertest

import (
	"os"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testAdoption(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Kubeconfig = c.UpstreamKubeconfig
	disktest.Tmpfs(t, n.Path("available"))
	pvs := map[string]*v1.PersistentVolume{"available": n.upstreamPV("available", "64Mi")}
	for _, entry := range []string{"bound", "released", "retained", "failed", "terminating", "deeper/down"} {
		disktest.Tmpfs(t, n.Path(entry))
		n.upstreamPV(entry, "64Mi")
		pvs[entry] = use(t, n, entry)
	}
	n.Patch(pvs["retained"], retain)
	n.Patch(pvs["failed"], `{"spec":{"persistentVolumeReclaimPolicy":"Recycle"}}`)
	n.Patch(pvs["terminating"], `{"metadata":{"finalizers":["example.com/hold"]}}`)
	for _, entry := range []string{"released", "retained", "failed", "terminating", "deeper/down"} {
		n.Release(pvs[entry])
	}
	testkit.Must(t, c.Client.CoreV1().PersistentVolumes().Delete(t.Context(), pvs["terminating"].Name, metav1.DeleteOptions{}))

	n.Start()
	n.awaitReady()
	awaitWiped(t, n, "released", pvs["released"])
	n.AwaitEvent(pvs["failed"].Name, "VolumeUnsupportedReclaimPolicy", "Recycle")
	n.AwaitEvent(pvs["deeper/down"].Name, "VolumeFailedDelete", "hostDir")
	n.AwaitEvent(n.Object.Name, "ProvisionerPermissionMissing", "resources: [persistentvolumes], verbs: [patch]")
	n.AwaitState("terminating", lifecycle.StateReleased, "being deleted")
	wantSecret(t, n.Path("terminating"), true)
	n.wantSame("available", pvs["available"])
	for _, entry := range []string{"bound", "retained", "failed", "deeper/down"} {
		n.wantSame(entry, pvs[entry])
		wantSecret(t, n.Path(entry), true)
	}

	n.Stop()
	n.Kubeconfig = c.HoldfastKubeconfig
	n.Start()
	n.AwaitPV("bound", "has an identity", func(pv *v1.PersistentVolume) bool { return pv.Annotations[localpv.AnnIdentity] != "" })
	n.awaitLabels("bound")
}

func testNewNode(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	replaceNode := func(name string) {
		testkit.Must(t, c.Client.CoreV1().Nodes().Delete(t.Context(), n.Config.NodeName, metav1.DeleteOptions{}))
		n.Config.NodeName = name
		n.Start() // and waits for its Node
		_, err := c.Client.CoreV1().Nodes().Create(t.Context(), &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: n.Object.Labels}}, metav1.CreateOptions{})
		testkit.Must(t, err)
	}
	n.addDevice("same")
	n.addDevice("other")
	n.upstreamPV("same", "16Mi")
	n.upstreamPV("other", "12Mi")
	same, other := use(t, n, "same"), use(t, n, "other")
	n.Release(same)
	n.Release(other)

	replaceNode(n.Object.Name)
	awaitWiped(t, n, "same", same)
	n.AwaitEvent(other.Name, "VolumeUnidentified", "")
	wantSecret(t, n.Path("other"), true)
	testkit.Must(t, n.Wipe(t.Context(), n.HostPath("other")))
	awaitWiped(t, n, "other", other)

	same = use(t, n, "same")
	n.Stop()
	replaceNode("renamed")
	n.Release(same)
	awaitWiped(t, n, "same", same)
}

func testReload(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Config.StateDir = t.TempDir()
	n.SetClass("namePattern: none")
	n.Start()
	for _, entry := range []string{"a", "b", "c"} {
		disktest.Tmpfs(t, n.Path(entry))
		n.SetClass("namePattern: "+entry, "fsType: fs-"+entry)
		if got := *n.AwaitOffer(entry).Spec.Local.FSType; got != "fs-"+entry {
			t.Errorf("fsType of %q is %q", entry, got)
		}
	}

	n.Set("storageClassMap", "{broken")
	n.AwaitEvent(n.Object.Name, "ProvisionerConfigInvalid", "storageClassMap")
	n.awaitMetric("holdfast_provisioner_config_valid 0")
	pv := use(t, n, "c")
	n.Release(pv)
	free := awaitWiped(t, n, "c", pv)

	t.Log("a class that is removed offers no more, and still cleans, after a restart too")
	a, b := use(t, n, "a"), use(t, n, "b")
	n.Set("storageClassMap", "")
	n.AwaitGone(free)
	n.Stop()
	n.Start()
	n.Release(a)
	n.AwaitGone(a)
	wantSecret(t, n.Path("a"), false)

	t.Log("under a new name it takes each volume as that comes free")
	n.AddStorageClass("renamed")
	n.Set("storageClassMap", n.ClassYAML("renamed"))
	n.AwaitOffer("a")
	n.wantSame("b", b)
	n.Release(b)
	if got := awaitWiped(t, n, "b", b).Spec.StorageClassName; got != "renamed" {
		t.Errorf("offered in class %q", got)
	}
	if _, err := os.Stat(n.Path(".holdfast")); err == nil {
		t.Error("the discovery directory was written to, in spite of a state directory")
	}
}

func testTwoProvisioners(t *testing.T, c *Cluster) {
	first := c.NewNode(t)
	g, pv := startWipe(t, first)
	second := new(*first)
	second.Start()
	second.AwaitState("a", lifecycle.StateFailed, "another provisioner")
	second.AwaitEvent(first.Object.Name, "DiscoveryFailed", "another provisioner")
	if second.Ready() == nil {
		t.Error("the second is ready")
	}
	g.awaitRuns(1)

	first.Stop()
	g.awaitRuns(2)
	g.open()
	pv = awaitWiped(t, second, "a", pv)
	second.awaitReady()

	t.Log("one with other classes leaves these PVs alone")
	first.Dir, first.HostDir, first.Config.ConfigDir = t.TempDir(), "/mnt/elsewhere", t.TempDir()
	first.SetClass()
	first.Start()
	first.awaitReady()
	second.wantSame("a", pv)
}
