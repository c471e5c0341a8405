//go:build full

package deploy

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	volumesPath = "/api/v1/persistentvolumes/"
	claimsPath  = "/api/v1/namespaces/default/persistentvolumeclaims/"
)

// localVolume returns a volume in the shape that upstream's provisioner gives it.
func localVolume(name, class, host, path, provisionedBy string) *v1.PersistentVolume {
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{volume.AnnDynamicallyProvisioned: provisionedBy}},
		Spec: v1.PersistentVolumeSpec{
			Capacity:                      v1.ResourceList{v1.ResourceStorage: *resource.NewQuantity(diskBytes, resource.BinarySI)},
			PersistentVolumeSource:        v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: path}},
			AccessModes:                   []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
			StorageClassName:              class,
			NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
				MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{host}}},
			}}}},
		},
	}
}

// createVolume creates a volume and drives it to a phase through the cluster's controllers. Its
// claim has the same name.
func (c *cluster) createVolume(pv *v1.PersistentVolume, phase v1.PersistentVolumePhase) *v1.PersistentVolume {
	c.t.Helper()
	if phase == v1.VolumeReleased || phase == v1.VolumeFailed {
		pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: metav1.NamespaceDefault, Name: pv.Name, UID: "deleted"}
	}
	pv, err := c.Admin.CoreV1().PersistentVolumes().Create(c.t.Context(), pv, metav1.CreateOptions{})
	testkit.Must(c.t, err)
	if phase == v1.VolumeBound {
		c.createClaim(pv.Name, pv.Spec.StorageClassName, pv.Name)
		c.serves(claimsPath+pv.Name, `"phase":"Bound"`)
	}
	return c.awaitVolume(pv.Name, "is "+string(phase), func(pv *v1.PersistentVolume) bool { return pv.Status.Phase == phase })
}

func (c *cluster) createClaim(name, class, volumeName string) {
	c.t.Helper()
	_, err := c.Admin.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Create(c.t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeClaimSpec{
			StorageClassName: &class, VolumeName: volumeName, AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Mi")}},
		},
	}, metav1.CreateOptions{})
	testkit.Must(c.t, err)
}

func (c *cluster) awaitVolume(name, what string, ok func(*v1.PersistentVolume) bool) (pv *v1.PersistentVolume) {
	c.t.Helper()
	c.Eventually("volume "+name+" "+what, func(ctx context.Context) (_ bool, err error) {
		if pv, err = c.Admin.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{}); err != nil {
			return false, err
		}
		return ok(pv), fmt.Errorf("it is %s, with %v", pv.Status.Phase, pv.Annotations)
	})
	return pv
}

// kept checks that volumes are the same objects as before, in the same phase.
func (c *cluster) kept(volumes ...*v1.PersistentVolume) {
	c.t.Helper()
	for _, before := range volumes {
		now, err := c.Admin.CoreV1().PersistentVolumes().Get(c.t.Context(), before.Name, metav1.GetOptions{})
		if err != nil || now.UID != before.UID || now.DeletionTimestamp != nil || now.Status.Phase != before.Status.Phase {
			c.t.Errorf("the %s volume at %s was not kept: %v, %v", before.Status.Phase, before.Spec.Local.Path, now, err)
		}
	}
}
