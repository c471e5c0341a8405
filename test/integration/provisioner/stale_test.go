//go:build full

package provisionertest

import (
	"os"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// useRecorded is use, and waits until the record shows that the PV names its claim.
func useRecorded(t *testing.T, n *Node, entry string) *v1.PersistentVolume {
	t.Helper()
	use(t, n, entry)
	n.Await("the claim is on record", func() bool {
		files, _ := os.ReadDir(n.Path(".holdfast"))
		for _, file := range files {
			if text, _ := os.ReadFile(n.Path(".holdfast/" + file.Name())); strings.Contains(string(text), `"stamped":true`) {
				return true
			}
		}
		return false
	})
	return n.PV(entry)
}

// The API loses a PV and its claim, as in a restore of etcd, and an export of the PV is applied.
func testExportApplied(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Kubeconfig = c.Kubeconfig()
	n.SetClass("dirtyVolumePolicy: Wipe")
	n.addDevice("a")
	n.Start()
	export := useRecorded(t, n, "a")
	n.Stop()
	n.Release(export)
	n.Delete(export)
	export.UID, export.ResourceVersion = "", ""
	copied, err := c.Client.CoreV1().PersistentVolumes().Create(t.Context(), export, metav1.CreateOptions{})
	testkit.Must(t, err)
	n.Start()
	n.AwaitPV("a", "is released", localpv.Reclaimable)
	n.awaitCondition("a", lifecycle.ReasonStale)
	n.Delete(copied)
	n.awaitRefusal("a", lifecycle.StateHeld, "a claim's data")

	t.Log("the data returns to a claim that names it")
	old := export.Spec.ClaimRef
	heir, err := c.Client.CoreV1().PersistentVolumeClaims(old.Namespace).Create(t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: old.Name + "-heir", Annotations: map[string]string{lifecycle.AnnRecover: "pvc-" + string(old.UID)}},
		Spec: v1.PersistentVolumeClaimSpec{
			VolumeName: export.Name, StorageClassName: &n.Class, AccessModes: export.Spec.AccessModes,
			Resources: v1.VolumeResourceRequirements{Requests: export.Spec.Capacity},
		},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	n.AwaitPV("a", "is bound to the heir", func(pv *v1.PersistentVolume) bool { return localpv.Bound(pv) && localpv.ClaimUID(pv) == heir.UID })
	wantSecret(t, n.Path("a"), true)
}
