package populator

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// addByLabel creates a PV that selects the nodes with the label db.
func addByLabel(t *testing.T, client *fake.Clientset, name string, claim *v1.ObjectReference) {
	t.Helper()
	pv := pvOn("me", "me")
	pv.ObjectMeta = metav1.ObjectMeta{Name: name, UID: types.UID(name)}
	pv.Spec.ClaimRef = claim
	pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0] = v1.NodeSelectorRequirement{Key: "db", Operator: v1.NodeSelectorOpExists}
	pv.Status.Phase = v1.VolumePending
	if err := client.Tracker().Add(pv); err != nil {
		t.Fatal(err)
	}
}

func setNodeLabels(t *testing.T, client *fake.Clientset, keys ...string) {
	t.Helper()
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "me", Labels: map[string]string{}}}
	for _, key := range keys {
		node.Labels[key] = "me"
	}
	if _, err := client.CoreV1().Nodes().Update(t.Context(), node, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
}

func TestCacheFollowsLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, p := setUp()
		addByLabel(t, client, "free", nil)
		addByLabel(t, client, "claimed", &v1.ObjectReference{UID: "claim"})
		testkit.Run(t, p.Run)
		time.Sleep(time.Second)
		for _, step := range []struct {
			labels             []string
			wantPVs, wantLists int
			wantWarning        string
		}{
			{labels: []string{v1.LabelHostname, "unrelated"}},
			{labels: []string{v1.LabelHostname, "db"}, wantPVs: 2, wantLists: 1},
			{labels: []string{v1.LabelHostname}, wantPVs: 1, wantLists: 1},
			{wantPVs: 1, wantWarning: "kubectl label node me kubernetes.io/hostname=me"},
		} {
			setNodeLabels(t, client, step.labels...)
			client.ClearActions()
			time.Sleep(nodePollPeriod + time.Second)
			if got := len(p.cfg.Cache.PVs()); got != step.wantPVs {
				t.Errorf("with %q: %d PVs, want %d", step.labels, got, step.wantPVs)
			}
			if got := countActions(client, "list"); got != step.wantLists {
				t.Errorf("with %q: %d lists, want %d", step.labels, got, step.wantLists)
			}
			got := strings.Join(p.Warnings(), "\n")
			if (got == "") != (step.wantWarning == "") || !strings.Contains(got, step.wantWarning) {
				t.Errorf("with %q: got the warning %q, want %q", step.labels, got, step.wantWarning)
			}
		}
	})
}

func TestNoOfferWithOutdatedLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, p := setUp()
		addByLabel(t, client, "hand-made", nil)
		testkit.Run(t, p.Run)
		time.Sleep(time.Second)
		setNodeLabels(t, client, v1.LabelHostname, "db")
		client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			time.Sleep(time.Second)
			return false, nil, nil
		})
		due := time.Now()
		for _, when := range []string{"before", "after"} {
			if complete, err := p.Verify(t.Context(), due); complete || err != nil {
				t.Errorf("%s the list: got %t, %v for a caller that read the old cache", when, complete, err)
			}
			time.Sleep(5 * time.Second)
		}
		if complete, err := p.Verify(t.Context(), time.Now()); !complete || err != nil {
			t.Errorf("got %t, %v for a caller that read the new cache", complete, err)
		}
	})
}

func TestForeignPVsCauseFewNodeReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const minutes = 10
		client, p := setUp()
		testkit.Run(t, p.Run)
		time.Sleep(time.Second)
		client.ClearActions()
		for i := range minutes * 60 {
			addByLabel(t, client, fmt.Sprint(i), nil)
			time.Sleep(time.Second)
		}
		reads := 0
		for _, action := range client.Actions() {
			if action.Matches("get", "nodes") {
				reads++
			}
		}
		if reads > minutes+nodePollBurst {
			t.Errorf("%d reads of the Node in %d minutes", reads, minutes)
		}
	})
}

func TestSlowWatchIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, p := setUp()
		p.watch.setOpening(time.Now())
		if got := p.Warnings(); len(got) != 0 {
			t.Errorf("at first: got the warnings %q", got)
		}
		time.Sleep(slowOpen + time.Second)
		if got := p.Warnings(); len(got) != 1 {
			t.Errorf("later: got the warnings %q, want one", got)
		}
	})
}
