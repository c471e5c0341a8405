package csinode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type world struct {
	t      *testing.T
	client *fake.Clientset
	p      *Publisher
	down   atomic.Bool
}

func start(t *testing.T, objects ...runtime.Object) *world {
	t.Helper()
	w := &world{t: t, client: fake.NewClientset(append(objects, &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "uid", ResourceVersion: "7"}})...)}
	w.client.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		if w.down.Load() {
			return true, nil, errors.New("no route")
		}
		return false, nil, nil
	})
	w.client.PrependReactor("update", "csinodes", w.rejectNewNodeID)
	registered := make(chan struct{})
	close(registered)
	w.p = New(Config{
		Node: "n1", Nodes: w.client.CoreV1().Nodes(), CSINodes: w.client.StorageV1().CSINodes(), Registered: registered,
		Log: slog.New(slog.DiscardHandler), FirstRetry: time.Millisecond, MaxRetry: 10 * time.Millisecond,
	})
	testkit.Run(t, w.p.Run)
	return w
}

// rejectNewNodeID rejects an update that changes the node ID of an entry, as the API does.
func (w *world) rejectNewNodeID(action clienttesting.Action) (bool, runtime.Object, error) {
	stored, err := w.client.Tracker().Get(action.GetResource(), "", "n1")
	if err != nil {
		return true, nil, err
	}
	for _, before := range stored.(*storagev1.CSINode).Spec.Drivers {
		for _, after := range action.(clienttesting.UpdateAction).GetObject().(*storagev1.CSINode).Spec.Drivers {
			if before.Name == after.Name && before.NodeID != after.NodeID {
				return true, nil, apierrors.NewInvalid(schema.GroupKind{Kind: "CSINode"}, "n1", nil)
			}
		}
	}
	return false, nil, nil
}

// want waits until the API has the given annotation and CSINode entries.
func (w *world) want(annotation string, labels map[string]string, drivers ...storagev1.CSINodeDriver) {
	w.t.Helper()
	testkit.Eventually(w.t, "published state", func() error {
		node, err := w.client.CoreV1().Nodes().Get(w.t.Context(), "n1", metav1.GetOptions{})
		if err != nil {
			return err
		}
		have, err := w.client.StorageV1().CSINodes().Get(w.t.Context(), "n1", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if diff := cmp.Diff(have.Spec.Drivers, append([]storagev1.CSINodeDriver{}, drivers...)); diff != "" {
			return fmt.Errorf("drivers (-got +want):\n%s", diff)
		}
		if owner := have.OwnerReferences; len(owner) != 1 || owner[0].UID != "uid" {
			return fmt.Errorf("owners %v", owner)
		}
		if len(have.Annotations) > 0 {
			return fmt.Errorf("the CSINode has the annotations %v", have.Annotations)
		}
		if got := node.Annotations[nodeIDAnnotation]; got != annotation {
			return fmt.Errorf("annotation %q, want %q", got, annotation)
		}
		if diff := cmp.Diff(node.Labels, labels); diff != "" {
			return fmt.Errorf("labels (-got +want):\n%s", diff)
		}
		return nil
	})
}

func TestPublish(t *testing.T) {
	w := start(t)
	w.want("", nil)
	zone := map[string]string{"zone": "z1"}
	a, b := Driver{Name: "a", NodeID: "node-a", Topology: zone, MaxVolumes: 12}, Driver{Name: "b", NodeID: "node-b"}
	inA := storagev1.CSINodeDriver{Name: "a", NodeID: "node-a", TopologyKeys: []string{"zone"}, Allocatable: &storagev1.VolumeNodeResources{Count: new(int32(12))}}
	inB := storagev1.CSINodeDriver{Name: "b", NodeID: "node-b"}
	w.p.Set([]Driver{a, b})
	w.want(`{"a":"node-a","b":"node-b"}`, zone, inA, inB)
	w.down.Store(true)
	w.p.Set([]Driver{b})
	testkit.Eventually(w.t, "published state", func() error {
		if problems := w.p.Problems(); len(problems) != 1 || problems[0].Object.String() != "CSINode n1" || !strings.Contains(problems[0].Message, "no route") {
			return fmt.Errorf("faults %v", problems)
		}
		return nil
	})
	w.down.Store(false)
	w.want(`{"b":"node-b"}`, zone, inB)
	w.p.Set(nil)
	w.want("", zone)
	testkit.Eventually(w.t, "published state", func() error {
		if problems := w.p.Problems(); len(problems) != 0 {
			return fmt.Errorf("faults %v", problems)
		}
		return nil
	})
}

// Entries from before a restart are retained until their driver deregisters. Those of a deleted
// Node with the same name are removed.
func TestExistingEntries(t *testing.T) {
	old := func(uid types.UID) *storagev1.CSINode {
		c := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "of-the-object"}}
		c.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "n1", UID: uid}}
		c.Spec.Drivers = []storagev1.CSINodeDriver{{Name: "old", NodeID: "x"}}
		return c
	}
	t.Run("ours", func(t *testing.T) {
		w := start(t, old("uid"))
		w.p.Set([]Driver{{Name: "b", NodeID: "node-b"}})
		w.want(`{"b":"node-b"}`, nil, storagev1.CSINodeDriver{Name: "old", NodeID: "x"}, storagev1.CSINodeDriver{Name: "b", NodeID: "node-b"})
	})
	t.Run("with another node ID", func(t *testing.T) {
		w := start(t, old("uid"))
		w.p.Set([]Driver{{Name: "old", NodeID: "y"}})
		w.want(`{"old":"y"}`, nil, storagev1.CSINodeDriver{Name: "old", NodeID: "y"})
	})
	t.Run("another's", func(t *testing.T) {
		w := start(t, old("another"))
		w.want("", nil)
	})
}

// Refresh is called at the interval that it returns, and its changes are published.
func TestRefresh(t *testing.T) {
	w := &world{t: t, client: fake.NewClientset(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "uid", ResourceVersion: "7"}})}
	registered := make(chan struct{})
	close(registered)
	var asked atomic.Int64
	w.p = New(Config{
		Node: "n1", Nodes: w.client.CoreV1().Nodes(), CSINodes: w.client.StorageV1().CSINodes(), Registered: registered,
		Log: slog.New(slog.DiscardHandler),
		Refresh: func(context.Context) time.Duration {
			if n := asked.Add(1); n <= 3 {
				w.p.Set([]Driver{{Name: "d", NodeID: "id", MaxVolumes: n}})
				return time.Millisecond
			}
			return time.Hour
		},
	})
	testkit.Run(t, w.p.Run)
	w.want(`{"d":"id"}`, nil, storagev1.CSINodeDriver{Name: "d", NodeID: "id", TopologyKeys: nil, Allocatable: &storagev1.VolumeNodeResources{Count: new(int32(3))}})
	testkit.Eventually(w.t, "published state", func() error {
		if n := asked.Load(); n != 4 {
			return fmt.Errorf("asked %d times", n)
		}
		return nil
	})
}

func TestCollision(t *testing.T) {
	w := start(t)
	w.p.Set([]Driver{{Name: "a", NodeID: "node-a", Topology: map[string]string{"zone": "z1"}}, {Name: "b", NodeID: "node-b", Topology: map[string]string{"zone": "z2"}}})
	w.want(`{"a":"node-a"}`, map[string]string{"zone": "z1"}, storagev1.CSINodeDriver{Name: "a", NodeID: "node-a", TopologyKeys: []string{"zone"}})
	testkit.Eventually(w.t, "published state", func() error {
		if problems := w.p.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "CSI driver b reports topology zone=z2, but the node's label is z1") {
			return fmt.Errorf("faults %v", problems)
		}
		return nil
	})
}
