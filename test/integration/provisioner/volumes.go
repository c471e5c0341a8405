package provisionertest

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// PVs returns the PVs in the node's directory.
func (n *Node) PVs() []v1.PersistentVolume {
	n.t.Helper()
	list, err := n.Cluster.Client.CoreV1().PersistentVolumes().List(n.t.Context(), metav1.ListOptions{})
	testkit.Must(n.t, err)
	return slices.DeleteFunc(list.Items, func(pv v1.PersistentVolume) bool {
		return pv.Spec.Local == nil || !strings.HasPrefix(pv.Spec.Local.Path, n.HostDir+"/")
	})
}

// PV returns the PV of an entry, or nil.
func (n *Node) PV(entry string) *v1.PersistentVolume {
	n.t.Helper()
	for _, pv := range n.PVs() {
		if pv.Spec.Local.Path == n.HostPath(entry) {
			return &pv
		}
	}
	return nil
}

// AwaitPV waits until an entry has a PV that ok accepts.
func (n *Node) AwaitPV(entry, what string, ok func(*v1.PersistentVolume) bool) (pv *v1.PersistentVolume) {
	n.t.Helper()
	n.Await(fmt.Sprintf("the PV of %q %s", entry, what), func() bool {
		pv = n.PV(entry)
		return pv != nil && ok(pv)
	})
	return pv
}

// AwaitOffer waits until an entry has an available PV that is none of earlier.
func (n *Node) AwaitOffer(entry string, earlier ...*v1.PersistentVolume) *v1.PersistentVolume {
	n.t.Helper()
	return n.AwaitPV(entry, "is new and available", func(pv *v1.PersistentVolume) bool {
		return pv.Status.Phase == v1.VolumeAvailable && pv.DeletionTimestamp == nil &&
			!slices.ContainsFunc(earlier, func(old *v1.PersistentVolume) bool { return old.UID == pv.UID })
	})
}

// AwaitState waits until an entry is in a state, for a reason that contains why.
func (n *Node) AwaitState(entry string, state lifecycle.State, why string) {
	n.t.Helper()
	n.Await(fmt.Sprintf("%q is %s (%s)", entry, state, why), func() bool {
		return slices.ContainsFunc(n.Entries(), func(s lifecycle.Status) bool {
			return s.Path == n.HostPath(entry) && s.State == state && strings.Contains(s.Reason, why)
		})
	})
}

// AwaitEvent waits for an event about the PV or Node of that name.
func (n *Node) AwaitEvent(object, reason, text string) {
	n.t.Helper()
	n.Await(fmt.Sprintf("%s has an event %s (%s)", object, reason, text), func() bool {
		list, err := n.Cluster.Client.CoreV1().Events("").List(n.t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.name=" + object + ",reason=" + reason})
		testkit.Must(n.t, err)
		return slices.ContainsFunc(list.Items, func(e v1.Event) bool { return strings.Contains(e.Message, text) })
	})
}

// Bind waits for the PV of an entry, claims it, and returns it bound.
func (n *Node) Bind(entry string) *v1.PersistentVolume {
	n.t.Helper()
	pv := n.AwaitOffer(entry)
	_, err := n.Cluster.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Create(n.t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{GenerateName: pv.Name + "-"},
		Spec: v1.PersistentVolumeClaimSpec{
			VolumeName: pv.Name, StorageClassName: &pv.Spec.StorageClassName, AccessModes: pv.Spec.AccessModes, VolumeMode: pv.Spec.VolumeMode,
			Resources: v1.VolumeResourceRequirements{Requests: pv.Spec.Capacity},
		},
	}, metav1.CreateOptions{})
	testkit.Must(n.t, err)
	return n.AwaitPV(entry, "is bound", func(pv *v1.PersistentVolume) bool { return pv.Status.Phase == v1.VolumeBound })
}

// Release deletes the claim of a bound PV, and waits until the PV is no longer bound.
func (n *Node) Release(pv *v1.PersistentVolume) {
	n.t.Helper()
	testkit.Must(n.t, n.Cluster.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Delete(n.t.Context(), pv.Spec.ClaimRef.Name, metav1.DeleteOptions{}))
	n.Await(pv.Name+" is released", func() bool {
		return !slices.ContainsFunc(n.PVs(), func(now v1.PersistentVolume) bool { return now.UID == pv.UID && now.Status.Phase == v1.VolumeBound })
	})
}

// Patch applies a JSON merge patch to a PV.
func (n *Node) Patch(pv *v1.PersistentVolume, patch string) {
	n.t.Helper()
	_, err := n.Cluster.Client.CoreV1().PersistentVolumes().Patch(n.t.Context(), pv.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	testkit.Must(n.t, err)
}

// Delete deletes a PV that is not bound, as an operator does, and waits until it is gone.
func (n *Node) Delete(pv *v1.PersistentVolume) {
	n.t.Helper()
	testkit.Must(n.t, n.Cluster.Client.CoreV1().PersistentVolumes().Delete(n.t.Context(), pv.Name, metav1.DeleteOptions{}))
	n.AwaitGone(pv)
}

// AwaitGone waits until a PV has been deleted.
func (n *Node) AwaitGone(pv *v1.PersistentVolume) {
	n.t.Helper()
	n.Await(pv.Name+" is gone", func() bool {
		return !slices.ContainsFunc(n.PVs(), func(now v1.PersistentVolume) bool { return now.UID == pv.UID })
	})
}
