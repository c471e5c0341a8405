//go:build full

package provisionertest

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestNodeLabels checks that a PV that the watch omits because of its labels weakens no decision.
func TestNodeLabels(t *testing.T) {
	runAll(t, startAsRoot(t), map[string]func(*testing.T, *Cluster){
		"the server selects":                   testServerSelects,
		"a hidden PV prevents an offer":        testHiddenBeforeOffer,
		"a hidden PV prevents a wipe":          testHiddenBeforeWipe,
		"a relabelled PV is not deleted":       testRelabelled,
		"the source node unlabels a copy":      testCopyUnlabelled,
		"a silent watch permits no wipe":       testSilentWatch,
		"a new node label prevents an offer":   testLabelBeforeOffer,
		"a new node label withdraws an offer":  testLabelAfterOffer,
		"a new hostname renews an offer":       testNewHostname,
		"a renamed node retains its disks":     testRenamedNode,
		"a hidden PV's data is not foreign":    testHiddenIsNotForeign,
		"unbound PVs follow the node's labels": testFollowLabels,
	})
}

func (n *Node) awaitLabels(entry string) {
	n.t.Helper()
	own := labels.SelectorFromSet(localpv.NodeLabels(n.Config.NodeName))
	n.AwaitPV(entry, "has the node's labels", func(pv *v1.PersistentVolume) bool { return own.Matches(labels.Set(pv.Labels)) })
}

// copyByHand creates a claimed PV for a device, as a user does who copies a PV of another node and
// edits only its name, path and affinity.
func (n *Node) copyByHand(sourceNode, device string) *v1.PersistentVolume {
	n.t.Helper()
	return n.upstreamPV("copy", "1Mi", func(pv *v1.PersistentVolume) {
		pv.Labels = localpv.NodeLabels(sourceNode)
		pv.Annotations = nil
		pv.Spec.PersistentVolumeSource = local(device)
		pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
		pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "default", Name: "deleted", UID: "1"}
	})
}

func testServerSelects(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.addDevice("a")
	n.Start()
	n.awaitLabels("a")
	n.Stop()

	var mu sync.Mutex
	var selectors []string
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		if onPVs(r, http.MethodGet) {
			mu.Lock()
			selectors = append(selectors, r.URL.Query().Get("labelSelector"))
			mu.Unlock()
		}
		return next.RoundTrip(r)
	}
	n.Start()
	n.AwaitState("a", lifecycle.StateOffered, "")
	n.Stop()
	if want := localpv.NodeSelector(n.Config.NodeName); len(selectors) != 1 || selectors[0] != want {
		t.Errorf("a restart read PVs with the selectors %q, want only %q", selectors, want)
	}
}

func testHiddenBeforeOffer(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		if onPVs(r, http.MethodPost) {
			t.Error("the disk was offered")
		}
		return next.RoundTrip(r)
	}
	byHand := n.copyByHand("another node", n.addDevice("a").Path)
	n.Start()
	n.awaitRefusal("a", lifecycle.StateInUse, byHand.Name)
}

func testHiddenBeforeWipe(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	device := n.addDevice("a")
	n.Start()
	pv := use(t, n, "a")
	byHand := n.copyByHand("another node", device.Path)
	n.Release(pv)
	n.AwaitState("a", lifecycle.StateFailed, byHand.Name)
	wantSecret(t, device.Path, true)
}

func testRelabelled(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.SetClass("dirtyVolumePolicy: Wipe")
	n.addDevice("a")
	n.Start()
	pv := use(t, n, "a")
	relabel, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": localpv.NodeLabels("another node")}})
	testkit.Must(t, err)
	wantUntouched := func() {
		t.Helper()
		n.awaitLabels("a")
		n.AwaitState("a", lifecycle.StateBound, "")
		n.wantSame("a", pv)
		wantSecret(t, n.Path("a"), true)
	}

	t.Log("while the provisioner is down")
	n.Stop()
	n.Patch(pv, string(relabel))
	n.Start()
	wantUntouched()

	t.Log("while it runs")
	n.Stop()
	n.Start()
	n.AwaitState("a", lifecycle.StateBound, "")
	n.Patch(pv, string(relabel))
	wantUntouched()

	n.Release(pv)
	awaitWiped(t, n, "a", pv)
}

func testCopyUnlabelled(t *testing.T, c *Cluster) {
	source := c.NewNode(t)
	source.Start()
	n := c.NewNode(t)
	device := n.addDevice("a")
	n.Start()
	n.AwaitOffer("a")
	byHand := n.copyByHand(source.Config.NodeName, device.Path)
	n.awaitRefusal("a", lifecycle.StateInUse, byHand.Name)
}

// testSilentWatch creates a PV without labels while a wipe is queued, and the watch delivers nothing.
func testSilentWatch(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Set("maxConcurrentCleanings", "1")
	g := newGate(n)
	for _, entry := range []string{"a", "b"} {
		disktest.Tmpfs(t, n.Path(entry))
		n.upstreamPV(entry, "64Mi")
		n.Release(use(t, n, entry))
	}
	n.Intercept = func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		switch {
		case onPVs(r, http.MethodGet) && r.URL.Query().Has("sendInitialEvents"):
			// The provisioner then lists and watches in separate requests.
			return &http.Response{StatusCode: http.StatusUnprocessableEntity, Body: http.NoBody}, nil
		case onPVs(r, http.MethodGet) && r.URL.Query().Has("watch"):
			<-r.Context().Done()
		}
		return next.RoundTrip(r)
	}
	n.Start()
	g.awaitRuns(1)
	var queued string
	n.Await("a wipe is queued", func() bool {
		var running string
		queued = ""
		for _, s := range n.Entries() {
			if s.Progress == "queued" {
				queued = filepath.Base(s.Path)
			} else if s.Progress != "" {
				running = filepath.Base(s.Path)
			}
		}
		return queued != "" && running != ""
	})
	byHand := n.upstreamPV("rescue", "1Mi", func(pv *v1.PersistentVolume) {
		pv.Annotations = nil
		pv.Spec.Local.Path = n.HostPath(queued)
		pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
	})
	g.open()
	n.AwaitState(queued, lifecycle.StateFailed, byHand.Name)
	wantSecret(t, n.Path(queued), true)
}

func (n *Node) label(key, value string) {
	n.t.Helper()
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": map[string]string{key: value}}})
	testkit.Must(n.t, err)
	_, err = n.Cluster.Client.CoreV1().Nodes().Patch(n.t.Context(), n.Object.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	testkit.Must(n.t, err)
}

// selectByLabel creates a PV for an entry that selects the node by the label db.
func (n *Node) selectByLabel(entry string) *v1.PersistentVolume {
	n.t.Helper()
	return n.upstreamPV("by-hand", "1Mi", func(pv *v1.PersistentVolume) {
		pv.Annotations = nil
		pv.Spec.Local.Path = n.HostPath(entry)
		pv.Spec.NodeAffinity.Required.NodeSelectorTerms = []v1.NodeSelectorTerm{term("db", n.Object.Name)}
	})
}

func testLabelBeforeOffer(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Kubeconfig = c.UpstreamKubeconfig
	byHand := n.selectByLabel("late")
	n.addDevice("a")
	n.Start()
	n.AwaitOffer("a")
	n.label("db", n.Object.Name)
	n.addDevice("late")
	n.AwaitState("late", lifecycle.StateInUse, byHand.Name)
}

func testLabelAfterOffer(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Kubeconfig = c.UpstreamKubeconfig
	n.addDevice("a")
	n.Start()
	offered := n.AwaitOffer("a")
	n.label("db", n.Object.Name)
	byHand := n.selectByLabel("a")
	n.AwaitGone(offered)
	n.AwaitState("a", lifecycle.StateInUse, byHand.Name)
}

func testNewHostname(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.addDevice("free")
	device := n.addDevice("used")
	n.Set("nodeLabelsForPV", "[rack]")
	n.Start()
	old := n.AwaitOffer("free")
	used := use(t, n, "used")
	n.label("rack", "b")
	n.label(v1.LabelHostname, "renamed-"+n.Object.Name)
	n.addDevice("new") // its offer reads the Node, so that the test need not wait for a poll

	for _, pv := range []*v1.PersistentVolume{n.AwaitOffer("new"), n.AwaitOffer("free", old)} {
		if got := pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0]; got != "renamed-"+n.Object.Name {
			t.Errorf("%s selects the hostname %q", pv.Name, got)
		}
		if got := pv.Labels["rack"]; got != "b" {
			t.Errorf("%s has the rack %q, want the Node's present label", pv.Name, got)
		}
	}
	n.wantSame("used", used)
	wantSecret(t, device.Path, true)
	if got := strings.Join(n.Warnings(), "\n"); !strings.Contains(got, used.Name) {
		t.Errorf("the warnings do not name the bound PV: %s", got)
	}
}

func testHiddenIsNotForeign(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	disktest.Tmpfs(t, n.Path("a"))
	writeSecret(t, n.Path("a"))
	byHand := n.copyByHand("another node", n.HostPath("a"))
	n.Start()
	n.AwaitState("a", lifecycle.StateInUse, byHand.Name)
}

func testRenamedNode(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	for _, entry := range []string{"free", "moved", "copied"} {
		n.addDevice(entry)
	}
	n.Start()
	free, moved, copied := n.AwaitOffer("free"), use(t, n, "moved"), use(t, n, "copied")
	n.AwaitState("moved", lifecycle.StateBound, "")
	n.AwaitState("copied", lifecycle.StateBound, "")
	n.Stop()

	nodes, volumes := c.Client.CoreV1().Nodes(), c.Client.CoreV1().PersistentVolumes()
	name := "renamed-" + n.Object.Name
	_, err := nodes.Create(t.Context(), &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}}}, metav1.CreateOptions{})
	testkit.Must(t, err)
	n.Config.NodeName = name
	n.Start()
	n.AwaitState("free", lifecycle.StateFailed, "do not delete the Node first")
	n.wantSame("free", free)
	testkit.Must(t, nodes.Delete(t.Context(), n.Object.Name, metav1.DeleteOptions{}))
	n.AwaitGone(free)
	n.AwaitOffer("free", free)

	recreate := func(entry string, pv *v1.PersistentVolume) *v1.PersistentVolume {
		n.AwaitState(entry, lifecycle.StateFailed, "another node name")
		testkit.Must(t, volumes.Delete(t.Context(), pv.Name, metav1.DeleteOptions{}))
		n.Patch(pv, `{"metadata":{"finalizers":null}}`)
		n.AwaitState(entry, lifecycle.StateHeld, "")
		pv.ResourceVersion = ""
		pv.Spec.NodeAffinity.Required.NodeSelectorTerms = []v1.NodeSelectorTerm{term(v1.LabelHostname, name)}
		pv, err := volumes.Create(t.Context(), pv, metav1.CreateOptions{})
		testkit.Must(t, err)
		return pv
	}

	t.Log("a copy in which only the hostname was changed protects its disk")
	recreate("copied", copied)
	n.AwaitState("copied", lifecycle.StateInUse, copied.Name)
	wantSecret(t, n.Path("copied"), true)

	t.Log("a copy that follows the manual is adopted")
	moved.Labels = nil
	moved.Annotations[localpv.AnnProvisionedBy] = "local-volume-provisioner-" + name
	moved = recreate("moved", moved)
	n.AwaitState("moved", lifecycle.StateBound, "")
	n.awaitCondition("moved", "")
	wantSecret(t, n.Path("moved"), true)
	n.Release(moved)
	awaitWiped(t, n, "moved", moved)
}

func testFollowLabels(t *testing.T, c *Cluster) {
	for role, kubeconfig := range map[string]string{"Holdfast's role": c.HoldfastKubeconfig, "upstream's role": c.UpstreamKubeconfig} {
		t.Run(role, func(t *testing.T) {
			n := c.NewNode(t, func(node *v1.Node) { node.Labels["rack"], node.Labels["row"] = "a", "1" })
			n.Kubeconfig = kubeconfig
			n.Set("nodeLabelsForPV", "[rack, row]")
			n.addDevice("free")
			n.addDevice("used")
			n.Start()
			n.AwaitOffer("free")
			used := use(t, n, "used")
			n.AwaitState("used", lifecycle.StateBound, "")

			relabel := []byte(`{"metadata":{"labels":{"rack":"b","row":null}}}`)
			_, err := c.Client.CoreV1().Nodes().Patch(t.Context(), n.Object.Name, types.MergePatchType, relabel, metav1.PatchOptions{})
			testkit.Must(t, err)
			n.addDevice("new") // its offer reads the Node, so that the test need not wait for a poll
			n.AwaitPV("free", "has the Node's labels", func(pv *v1.PersistentVolume) bool {
				return pv.Labels["rack"] == "b" && !metav1.HasLabel(pv.ObjectMeta, "row")
			})
			n.wantSame("used", used)
			if got := n.PV("used").Labels["rack"]; got != "a" {
				t.Errorf("the bound PV has the rack %q, want it unchanged", got)
			}
		})
	}
}
