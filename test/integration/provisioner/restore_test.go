//go:build full

package provisionertest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestEtcdRestore restores etcd without a revision bump. The watch of disks' PVs is a listwatch.Loop,
// and that of claims is an informer.
func TestEtcdRestore(t *testing.T) {
	c := startAsRoot(t)
	n := c.NewNode(t)
	n.Kubeconfig = c.Kubeconfig()
	n.AddStorageClass("directories", func(sc *storagev1.StorageClass) { sc.Provisioner = dirpool.Provisioner })
	n.Set("directoryClassMap", fmt.Sprintf("directories: {hostDir: %s}", t.TempDir()))
	n.addDevice("a")
	n.Start()
	pv := n.AwaitOffer("a")
	provision := func(name string) {
		t.Helper()
		claim, err := c.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Create(t.Context(), &v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{
				volume.AnnSelectedNode:       n.Object.Name,
				volume.AnnStorageProvisioner: dirpool.Provisioner,
			}},
			Spec: v1.PersistentVolumeClaimSpec{
				StorageClassName: new("directories"),
				AccessModes:      []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
				Resources:        v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Mi")}},
			},
		}, metav1.CreateOptions{})
		testkit.Must(t, err)
		n.Await("claim "+name+" has a volume", func() bool {
			_, err := c.Client.CoreV1().PersistentVolumes().Get(t.Context(), "pvc-"+string(claim.UID), metav1.GetOptions{})
			return err == nil
		})
	}

	data := filepath.Join(filepath.Dir(c.Kubeconfig()), "etcd")
	backup := filepath.Join(t.TempDir(), "etcd")
	c.Freeze(controlplane.Etcd)
	testkit.Must(t, os.CopyFS(backup, os.DirFS(data)))
	c.Thaw(controlplane.Etcd)

	// The watches advance to versions that the restored cluster does not reach during the test.
	for range 500 {
		filler := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "filler-"}}
		_, err := c.Client.CoreV1().ConfigMaps(metav1.NamespaceDefault).Create(t.Context(), filler, metav1.CreateOptions{})
		testkit.Must(t, err)
	}
	n.Patch(pv, `{"spec": {"claimRef": {"namespace": "default", "name": "lost"}}}`)
	n.Await("the reservation is seen", func() bool { return n.Entries()[0].Claim == "default/lost" })
	provision("before")

	c.Kill(controlplane.ControllerManager, controlplane.APIServer, controlplane.Etcd)
	testkit.Must(t, os.RemoveAll(data))
	testkit.Must(t, os.Rename(backup, data))
	c.Resume(controlplane.Etcd, controlplane.APIServer, controlplane.ControllerManager)

	n.Bind("a")
	n.AwaitState("a", lifecycle.StateBound, "")
	provision("after")
}
