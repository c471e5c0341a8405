//go:build full

package provisionertest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A directory class is added by a reload, at first with upstream's RBAC, which is insufficient.
func testDirectories(t *testing.T, c *Cluster) {
	n, pool := c.NewNode(t), t.TempDir()
	class := n.Class + "-directories"
	n.AddStorageClass(class, func(sc *storagev1.StorageClass) { sc.Provisioner = dirpool.Provisioner })
	n.Kubeconfig = c.UpstreamKubeconfig
	n.SetClass()
	n.Start()
	n.Await("ready without directory classes", func() bool { return n.Ready() == nil })
	n.Set("directoryClassMap", fmt.Sprintf("%s: {hostDir: /on/the/host, mountDir: %s}", class, pool))
	n.Await("the missing permission is named", func() bool {
		return strings.Contains(fmt.Sprint(n.Ready()), "list and watch on persistentvolumeclaims")
	})
	n.Stop()

	n.Kubeconfig = c.Kubeconfig()
	n.Start()
	claim, err := c.Client.CoreV1().PersistentVolumeClaims("default").Create(t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: class, Annotations: map[string]string{volume.AnnSelectedNode: n.Object.Name}},
		Spec: v1.PersistentVolumeClaimSpec{
			StorageClassName: &class, AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Mi")}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	name := "pvc-" + string(claim.UID)
	dir := name + "_default_" + claim.Name
	n.Await("a volume with the host's path", func() bool {
		pv, err := c.Client.CoreV1().PersistentVolumes().Get(t.Context(), name, metav1.GetOptions{})
		return err == nil && pv.Spec.Local.Path == "/on/the/host/"+dir+"/data"
	})
	if _, err := os.Stat(filepath.Join(pool, dir, "data")); err != nil {
		t.Error(err)
	}
}
