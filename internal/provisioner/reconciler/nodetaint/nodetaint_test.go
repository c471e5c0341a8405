package nodetaint

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRemover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tainted := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}, Spec: v1.NodeSpec{Taints: []v1.Taint{
			{Key: "ours", Effect: "NoSchedule"}, {Key: "other"}, {Key: "ours", Value: "x", Effect: "NoExecute"},
		}}}
		client := fake.NewClientset(tainted)
		var updates atomic.Int32
		client.PrependReactor("update", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return updates.Add(1) <= 2, nil, errors.New("conflict")
		})
		var current atomic.Pointer[settings.Settings]
		var settled atomic.Bool
		current.Store(&settings.Settings{})
		nodes, reloaded := client.CoreV1().Nodes(), notify.NewSignal()
		testkit.Run(t, New(Config{
			Nodes: nodes, NodeName: "n", Settings: current.Load, Reloaded: reloaded, Log: slog.New(slog.DiscardHandler),
			Settled: func(*settings.Settings) bool { return settled.Load() },
		}).Run)
		step := func(name, key string, enabled, isSettled bool, wantTaints, wantUpdates int) {
			t.Helper()
			synctest.Wait()
			settled.Store(isSettled)
			current.Store(&settings.Settings{RemoveNodeNotReadyTaint: enabled, ProvisionerNotReadyNodeTaintKey: key})
			reloaded.Notify()
			time.Sleep(time.Minute)
			node, err := nodes.Get(t.Context(), "n", metav1.GetOptions{})
			switch {
			case err != nil:
				t.Fatalf("%s: %v", name, err)
			case len(node.Spec.Taints) != wantTaints:
				t.Fatalf("%s: got the taints %v, want %d", name, node.Spec.Taints, wantTaints)
			case int(updates.Load()) != wantUpdates:
				t.Fatalf("%s: updates: got %v, want %v", name, int(updates.Load()), wantUpdates)
			}
		}
		step("off", "ours", false, true, 3, 0)
		step("absent", "absent", true, true, 3, 0)
		step("too early", "ours", true, false, 3, 0)
		step("at the third try", "ours", true, true, 1, 3)
		if _, err := nodes.Update(t.Context(), tainted, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		step("once only", "ours", true, true, 3, 4)
	})
}
