//go:build full

package provisionertest

import (
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testTwoClasses(t *testing.T, c *Cluster) {
	n := c.NewNode(t, func(node *v1.Node) {
		node.Name, node.Labels["zone"], node.Labels["tier"] = "test-node", "z1", "node"
	})
	n.AddStorageClass("sc1", func(sc *storagev1.StorageClass) { sc.ReclaimPolicy = new(v1.PersistentVolumeReclaimRetain) })
	n.AddStorageClass("sc2", func(sc *storagev1.StorageClass) { sc.MountOptions = []string{"noatime"} })
	n.Set("storageClassMap", n.ClassYAML("sc1", "volumeMode: Block", "accessMode: ReadWriteOncePod", "namePattern: sym*,mount?")+
		n.ClassYAML("sc2", "fsType: xfs", "namePattern: '*[12]'", "selector: [{matchExpressions: [{key: zone, operator: In, values: [z9]}]}]"))
	n.Set("nodeLabelsForPV", "[zone, tier, absent]")
	n.Set("labelsForPV", "tier: fast")
	n.Set("setPVOwnerRef", "true")
	n.addDevice("symlink2")
	disktest.Tmpfs(t, n.Path("mount1"))
	disktest.Tmpfs(t, n.Path("unselected"))
	n.Start()

	device, mount := n.AwaitOffer("symlink2"), n.AwaitOffer("mount1")
	wantDevice, wantMount := n.upstreamSpec("symlink2", "16Mi"), n.upstreamSpec("mount1", "64Mi")
	wantDevice.StorageClassName, wantDevice.PersistentVolumeReclaimPolicy = "sc1", "Retain"
	*wantDevice.VolumeMode, wantDevice.AccessModes[0] = "Block", "ReadWriteOncePod"
	wantMount.StorageClassName, wantMount.MountOptions, wantMount.Local.FSType = "sc2", []string{"noatime"}, new("xfs")
	wantMount.NodeAffinity.Required.NodeSelectorTerms = append(wantMount.NodeAffinity.Required.NodeSelectorTerms, term("zone", "z9"))
	got := []any{device.Name, device.Spec, mount.Name, mount.Spec, mount.Labels, mount.OwnerReferences, mount.Annotations["pv.kubernetes.io/provisioned-by"]}
	want := []any{
		"local-pv-23645a36", wantDevice, "local-pv-a7aafa3c", wantMount,
		map[string]string(labels.Merge(localpv.NodeLabels("test-node"), labels.Set{"zone": "z1", "tier": "fast"})),
		[]metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "test-node", UID: n.Object.UID}},
		"local-volume-provisioner-test-node-" + string(n.Object.UID),
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}

	n.Stop()
	n.Config.PodsDir = t.TempDir() // or the warning about it is a write
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		if r.Method != http.MethodGet {
			t.Errorf("a second pass asked: %s %s", r.Method, r.URL)
		}
		return next.RoundTrip(r)
	}
	n.Start()
	n.awaitReady()
	n.awaitMetric(`local_volume_provisioner_persistentvolume_capacity_bytes{mode="Block"} 1.6777216e+07`)
	n.awaitMetric(`local_volume_provisioner_persistentvolume_capacity_bytes{mode="Filesystem"} 6.7108864e+07`)
	if got := len(n.PVs()); got != 2 {
		t.Errorf("%d PVs, want 2", got)
	}
}

func testAtOnce(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Config.DiscoveryPeriod = time.Hour
	n.Start()
	n.awaitReady() // with an empty directory

	disk := disktest.Loop(t, deviceSize)
	disktest.Mkfs(t, "ext4", disk.Path)
	disktest.Mount(t, disk.Path, n.Path("mount"), "ext4")
	device := n.addDevice("device")
	free, bound := n.AwaitOffer("mount"), n.Bind("device")

	disktest.Unmount(t, n.Path("mount"))
	testkit.Must(t, os.Remove(n.Path("device")))
	n.AwaitGone(free)
	n.AwaitEvent(free.Name, "VolumeVanished", "")
	n.AwaitEvent(bound.Name, "VolumeVanished", "")
	n.awaitCondition("device", "VolumeVanished")
	n.awaitMetric(`holdfast_provisioner_volumes{class="` + n.Class + `",state="vanished"} 2`)

	disktest.Mount(t, disk.Path, n.Path("mount"), "ext4")
	device.Reattach()
	n.Link(device.Path, "device")
	if back := n.AwaitOffer("mount"); back.Name != free.Name || back.Annotations[localpv.AnnIdentity] != free.Annotations[localpv.AnnIdentity] {
		t.Errorf("came back as %v, was %v", back.ObjectMeta, free.ObjectMeta)
	}
	n.awaitCondition("device", "")
	n.wantSame("device", bound)
}

func testDeadDisk(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.addDevice("disk")
	n.Start()
	pv := n.Bind("disk")
	series := `{class="` + n.Class + `",persistentvolume="` + pv.Name + `"} 1`

	testkit.Must(t, os.Remove(n.Path("disk")))
	n.AwaitEvent(pv.Spec.ClaimRef.Name, "VolumeVanished", "attach or mount its disk again")
	n.awaitMetric("holdfast_provisioner_disk_missing" + series)
	n.awaitMetric("holdfast_provisioner_volume_condition" + strings.Replace(series, ",", `,condition="VolumeVanished",`, 1))

	n.Release(pv)
	n.AwaitEvent(pv.Name, "VolumeVanished", "its claim is gone, so delete its PersistentVolume")
	n.awaitMetric("holdfast_provisioner_wipe_pending" + series)

	n.Delete(pv)
	n.Await("the alerts end", func() bool {
		count, err := testutil.GatherAndCount(n.Metrics, "holdfast_provisioner_disk_missing", "holdfast_provisioner_wipe_pending", "holdfast_provisioner_volume_condition")
		return err == nil && count == 0
	})
	n.addDevice("disk")
	n.AwaitOffer("disk", pv)
}

func testStrays(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	testkit.Must(t, errors.Join(
		os.Mkdir(n.Path("directory"), 0o755), os.WriteFile(n.Path("file"), nil, 0o644),
		syscall.Mkfifo(n.Path("fifo"), 0o644), os.Symlink("nowhere", n.Path("dangling")),
	))
	odd := []string{".hidden", "a,b", "a b\n\\$(x)ü", strings.Repeat("x", 255)}
	for _, name := range append([]string{"\xff"}, odd...) {
		disktest.Tmpfs(t, n.Path(name))
	}
	n.Start()
	for _, name := range []string{"directory", "file", "fifo", "dangling", "\xff"} {
		n.awaitRefusal(name, lifecycle.StateIgnored, "")
	}
	n.AwaitEvent(n.Object.Name, "VolumeNotOffered", "fifo")
	n.awaitReady()
	for _, name := range odd {
		pv := use(t, n, name)
		n.Release(pv)
		awaitWiped(t, n, name, pv)
	}
}

func testBrokenClasses(t *testing.T, c *Cluster) {
	n := c.NewNode(t, func(node *v1.Node) {
		node.Spec.Taints = []v1.Taint{{Key: "not-ready", Effect: "NoSchedule"}, {Key: "other", Effect: "NoSchedule"}}
	})
	tainted := func(key string) bool {
		node, err := c.Client.CoreV1().Nodes().Get(t.Context(), n.Object.Name, metav1.GetOptions{})
		testkit.Must(t, err)
		return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == key })
	}
	n.Kubeconfig = c.UpstreamKubeconfig
	n.Set("removeNodeNotReadyTaint", "true")
	n.Set("provisionerNotReadyNodeTaintKey", "not-ready")
	n.Set("storageClassMap", n.ClassYAML(n.Class, "namePattern: a")+n.ClassYAML("late", "namePattern: b")+
		"nowhere: {hostDir: /nowhere, mountDir: "+n.Path("nowhere")+"}")
	n.AddStorageClass("nowhere")
	disktest.Tmpfs(t, n.Path("a"))
	disktest.Tmpfs(t, n.Path("b"))
	n.Start()
	n.AwaitOffer("a")
	n.awaitRefusal("b", lifecycle.StateFree, `StorageClass "late" does not exist`)
	n.AwaitEvent(n.Object.Name, "DiscoveryFailed", "nowhere")
	n.awaitReady()

	n.AddStorageClass("late")
	n.AwaitOffer("b")
	if !tainted("not-ready") {
		t.Error("the taint went while a directory was missing")
	}
	testkit.Must(t, os.Mkdir(n.Path("nowhere"), 0o755))
	n.Await("only the one taint is gone", func() bool { return !tainted("not-ready") && tainted("other") })
}

func testAliases(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	names := []string{"a", "b", "c", "d"}
	device := disktest.Loop(t, deviceSize)
	for _, name := range names {
		n.Link(device.Path, name)
	}
	disktest.Tmpfs(t, n.Path("manual"))
	manual := n.upstreamPV("manual", "1Mi", func(pv *v1.PersistentVolume) { pv.Name, pv.Annotations = "by-hand", nil })
	n.Start()
	n.AwaitState("manual", lifecycle.StateInUse, "by-hand")
	var winner string
	n.Await("one name is offered", func() bool {
		i := slices.IndexFunc(names, func(name string) bool { return n.PV(name) != nil })
		if i >= 0 {
			winner, names = names[i], slices.Delete(slices.Clone(names), i, i+1)
		}
		return i >= 0
	})
	pv := use(t, n, winner)
	n.Release(pv)
	awaitWiped(t, n, winner, pv)

	// The disk stays its tenant's when the name of its PV goes.
	use(t, n, winner)
	n.Stop()
	testkit.Must(t, os.Remove(n.Path(winner)))
	n.SetClass("dirtyVolumePolicy: Wipe")
	n.Start()
	for _, name := range names {
		n.awaitRefusal(name, lifecycle.StateInUse, pv.Name)
	}
	wantSecret(t, device.Path, true)
	n.wantSame("manual", manual)
}

func testCollision(t *testing.T, c *Cluster) {
	n := c.NewNode(t, func(node *v1.Node) { node.Name = "n1" })
	n.AddStorageClass("fast")
	n.Set("storageClassMap", n.ClassYAML("fast"))
	disktest.Tmpfs(t, n.Path("disk-400069"))
	disktest.Tmpfs(t, n.Path("disk-1868086"))
	n.Start()
	if got := []string{n.AwaitOffer("disk-400069").Name, n.AwaitOffer("disk-1868086").Name}; !slices.Contains(got, "local-pv-8afd3185") {
		t.Errorf("none of %v has upstream's name", got)
	}
}

func testCreateFails(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	var tries atomic.Int32
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		if !onPVs(r, http.MethodPost) {
			return next.RoundTrip(r)
		}
		switch tries.Add(1) {
		case 1:
			return forbidden()
		case 2:
			return nil, errors.New("the request was lost")
		}
		if resp, err := next.RoundTrip(r); err == nil {
			resp.Body.Close()
		}
		return nil, errors.New("the answer was lost")
	}
	n.addDevice("a")
	n.Start()
	n.AwaitState("a", lifecycle.StateOffered, "")
	n.AwaitEvent(n.Object.Name, "VolumeSyncFailed", "not today")
	n.awaitMetric("local_volume_provisioner_apiserver_requests_failed_total{method=\"create\"} 3\n")
}

func testCapacity(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	awaitSize := func(entry, want string) {
		t.Helper()
		n.AwaitPV(entry, "has "+want, func(pv *v1.PersistentVolume) bool { return pv.Spec.Capacity.Storage().String() == want })
	}
	a, b := n.addDevice("free"), n.addDevice("bound")
	n.Start()
	free, bound := n.AwaitOffer("free"), n.Bind("bound")

	a.Grow(32 << 20)
	b.Grow(32 << 20)
	awaitSize("free", "32Mi")
	n.wantSame("free", free)
	n.AwaitEvent(bound.Name, "VolumeGrown", "allowVolumeExpansion")
	awaitSize("bound", "16Mi")
	_, err := c.Client.StorageV1().StorageClasses().Patch(t.Context(), n.Class, types.MergePatchType, []byte(`{"allowVolumeExpansion":true}`), metav1.PatchOptions{})
	testkit.Must(t, err)
	awaitSize("bound", "32Mi")

	a.Grow(12 << 20)
	b.Grow(12 << 20)
	awaitSize("free", "12Mi")
	n.AwaitEvent(bound.Name, "VolumeShrunk", "from 32Mi to 12Mi")
	n.wantSame("bound", bound)
}
