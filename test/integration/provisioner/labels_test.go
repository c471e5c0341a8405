//go:build full

package provisionertest

import (
	"encoding/json"
	"net/http"
	"sync"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// TestNodeLabels checks that a PV that the watch omits because of its labels weakens no decision.
func TestNodeLabels(t *testing.T) {
	runAll(t, startAsRoot(t), map[string]func(*testing.T, *Cluster){
		"the server selects":             testServerSelects,
		"a hidden PV prevents an offer":  testHiddenBeforeOffer,
		"a hidden PV prevents a wipe":    testHiddenBeforeWipe,
		"a relabelled PV is not deleted": testRelabelled,
	})
}

func (n *Node) awaitLabels(entry string) {
	n.t.Helper()
	own := labels.SelectorFromSet(localpv.NodeLabels(n.Config.NodeName))
	n.AwaitPV(entry, "has the node's labels", func(pv *v1.PersistentVolume) bool { return own.Matches(labels.Set(pv.Labels)) })
}

// copyByHand creates a claimed PV for a device, as a user does who copies a PV of another node and
// edits only its name, path and affinity.
func (n *Node) copyByHand(device string) *v1.PersistentVolume {
	n.t.Helper()
	return n.upstreamPV("copy", "1Mi", func(pv *v1.PersistentVolume) {
		pv.Labels = localpv.NodeLabels("another node")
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
	byHand := n.copyByHand(n.addDevice("a").Path)
	n.Start()
	n.awaitRefusal("a", lifecycle.StateInUse, byHand.Name)
}

func testHiddenBeforeWipe(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	device := n.addDevice("a")
	n.Start()
	pv := use(t, n, "a")
	byHand := n.copyByHand(device.Path)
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
	must(t, err)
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
