package provisioner

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The provisioner has only a directory class, and reads its settings from files, as in the chart.
func TestDirectoryVolumeIsDeletedWithoutListingAllPVs(t *testing.T) {
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "data", UID: types.UID("uid"),
			Annotations: map[string]string{helpers.AnnStorageProvisioner: dirpool.Provisioner, helpers.AnnSelectedNode: "n"},
		},
		Spec: v1.PersistentVolumeClaimSpec{
			StorageClassName: new("scratch"),
			Resources:        v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Mi")}},
		},
	}
	client := fakewatch.NewClientset(
		&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{v1.LabelHostname: "n"}}},
		&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "scratch"}, Provisioner: dirpool.Provisioner, ReclaimPolicy: new(v1.PersistentVolumeReclaimDelete)},
	)
	config := t.TempDir()
	testkit.WriteFile(t, filepath.Join(config, "directoryClassMap"), fmt.Sprintf("scratch: {hostDir: %q, quota: Never}", t.TempDir()))
	p, err := New(Config{NodeName: "n", Client: client, ConfigDir: config, StateDir: t.TempDir(), PodsDir: t.TempDir()})
	testkit.Must(t, err)
	defer testkit.Run(t, p.Run)()
	testkit.Eventually(t, "the provisioner is ready", p.Ready)
	testkit.Eventually(t, "both components watch PVs", func() error {
		others := func(a clienttesting.Action) bool { return !a.Matches("watch", "persistentvolumes") }
		if n := len(slices.DeleteFunc(client.Actions(), others)); n < 2 {
			return fmt.Errorf("%d watches", n)
		}
		return nil
	})

	testkit.Must(t, client.Tracker().Add(claim))
	pvs := client.CoreV1().PersistentVolumes()
	var pv *v1.PersistentVolume
	testkit.Eventually(t, "the claim has a PV", func() (err error) {
		pv, err = pvs.Get(t.Context(), "pvc-uid", metav1.GetOptions{})
		return err
	})
	testkit.Must(t, client.CoreV1().PersistentVolumeClaims("default").Delete(t.Context(), claim.Name, metav1.DeleteOptions{}))
	pv.Status.Phase = v1.VolumeReleased
	_, err = pvs.UpdateStatus(t.Context(), pv, metav1.UpdateOptions{})
	testkit.Must(t, err)
	testkit.Eventually(t, "the PV is deleted", func() error {
		if _, err := pvs.Get(t.Context(), pv.Name, metav1.GetOptions{}); err == nil {
			return errors.New("it exists")
		}
		return nil
	})

	for _, action := range client.Actions() {
		list, isList := action.(clienttesting.ListAction)
		if isList && action.Matches("list", "persistentvolumes") && list.GetListRestrictions().Labels.Empty() {
			t.Error("all PVs were listed")
		}
	}
}
