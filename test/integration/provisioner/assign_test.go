//go:build full

package provisionertest

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The old node never becomes ready, like one that has died.
func testMovedDisk(t *testing.T, c *Cluster) {
	old, spare := c.NewNode(t), c.NewNode(t)
	device := old.addDevice("a")
	old.Start()
	pv := use(t, old, "a")
	disktest.Mkfs(t, "ext4", device.Path)
	writeSecret(t, device.Path)
	old.Stop()

	spare.Set("storageClassMap", spare.ClassYAML(old.Class))
	spare.Link(device.Path, "b")
	spare.Start()
	claim := localpv.ClaimName(pv)
	spare.AwaitState("b", lifecycle.StateInUse, claim)
	if spare.Wipe(t.Context(), spare.HostPath("b")) == nil {
		t.Fatal("the wipe of a bound claim's disk was accepted")
	}

	testkit.Must(t, spare.Assign(t.Context(), spare.HostPath("b"), claim))
	moved := spare.AwaitPV("b", "is bound", localpv.Bound)
	spare.Await("the claim is bound again", func() bool {
		got, err := c.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Get(t.Context(), pv.Spec.ClaimRef.Name, metav1.GetOptions{})
		return err == nil && got.Status.Phase == v1.ClaimBound && got.Spec.VolumeName == moved.Name
	})
	spare.AwaitState("b", lifecycle.StateBound, "")
	wantSecret(t, device.Path, true)

	spare.Release(moved)
	awaitWiped(t, spare, "b", moved)
}
