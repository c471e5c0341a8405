package attachdetach

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A snapshot is the state that one reconciliation works from.
type snapshot struct {
	pods        []*corev1.Pod
	nodes       map[string]*corev1.Node
	claims      map[string]*corev1.PersistentVolumeClaim // by namespace/name
	volumes     map[string]*corev1.PersistentVolume
	drivers     map[string]*storagev1.CSIDriver
	attachments map[string]*storagev1.VolumeAttachment
}

func newSnapshot(pods []*corev1.Pod, nodes []*corev1.Node, claims []*corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume, drivers []*storagev1.CSIDriver, attachments []*storagev1.VolumeAttachment) snapshot {
	byName := func(o metav1.Object) string { return o.GetName() }
	return snapshot{
		pods: pods, nodes: index(nodes, byName), volumes: index(volumes, byName), drivers: index(drivers, byName), attachments: index(attachments, byName),
		claims: index(claims, func(o metav1.Object) string { return o.GetNamespace() + "/" + o.GetName() }),
	}
}

func index[T metav1.Object](list []T, key func(metav1.Object) string) map[string]T {
	all := make(map[string]T, len(list))
	for _, object := range list {
		all[key(object)] = object
	}
	return all
}

// decide returns the attachments to create and to delete, sorted by name. An attachment that is being
// deleted is in neither list, and is recreated once it is gone. The attachments of other controllers are
// left alone.
func decide(snap snapshot) (attach, detach []*storagev1.VolumeAttachment) {
	desired := map[string]*storagev1.VolumeAttachment{}
	for _, pod := range snap.pods {
		if pod.Spec.NodeName == "" || terminal(pod) {
			continue
		}
		for i := range pod.Spec.Volumes {
			if pv := snap.attachableVolume(pod, &pod.Spec.Volumes[i]); pv != nil {
				a := attachmentOf(pv, pod.Spec.NodeName)
				desired[a.Name] = a
			}
		}
	}

	for name, a := range desired {
		if snap.attachments[name] == nil {
			attach = append(attach, a)
		}
	}

	for name, a := range snap.attachments {
		isUndesired := desired[name] == nil && a.DeletionTimestamp == nil
		if isUndesired && managed(a) && snap.unused(a) {
			detach = append(detach, a)
		}
	}

	for _, list := range [][]*storagev1.VolumeAttachment{attach, detach} {
		slices.SortFunc(list, func(a, b *storagev1.VolumeAttachment) int { return cmp.Compare(a.Name, b.Name) })
	}
	return attach, detach
}

// managed reports whether an attachment is of the kind that attachmentOf creates. For any other
// attachment, the Node's volumesInUse does not show whether it is still needed.
func managed(a *storagev1.VolumeAttachment) bool {
	digest, ok := strings.CutPrefix(a.Name, "csi-")
	return ok && len(digest) == hex.EncodedLen(sha256.Size) && a.Spec.Source.PersistentVolumeName != nil
}

// attachableVolume returns the PersistentVolume of a pod's volume if it needs attaching, or nil.
func (snap snapshot) attachableVolume(pod *corev1.Pod, v *corev1.Volume) *corev1.PersistentVolume {
	claim := snap.claims[pod.Namespace+"/"+workload.ClaimName(pod, v)]
	if claim != nil && v.Ephemeral != nil && !objectref.IsControlledBy(claim, pod) {
		return nil
	}

	if claim == nil || claim.Spec.VolumeName == "" {
		return nil
	}
	pv := snap.volumes[claim.Spec.VolumeName]
	if pv == nil || pv.Spec.CSI == nil {
		return nil
	}
	isBoundToClaim := pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == claim.UID
	if !isBoundToClaim {
		return nil
	}

	// A driver without a CSIDriver object needs attaching, as upstream.
	if d := snap.drivers[pv.Spec.CSI.Driver]; d != nil && d.Spec.AttachRequired != nil && !*d.Spec.AttachRequired {
		return nil
	}
	return pv
}

// unused reports whether the node's status confirms that the attached volume is not in use. For a
// missing node that is unknown, so the result is false.
func (snap snapshot) unused(a *storagev1.VolumeAttachment) bool {
	node := snap.nodes[a.Spec.NodeName]
	if node == nil {
		return false
	}
	for _, name := range node.Status.VolumesInUse {
		// A name has the form kubernetes.io/csi/DRIVER^HANDLE. DRIVER contains no ^.
		driver, handle, ok := strings.Cut(strings.TrimPrefix(string(name), "kubernetes.io/csi/"), "^")
		if ok && attachmentName(handle, driver, node.Name) == a.Name {
			return false
		}
	}
	return true
}

func attachmentOf(pv *corev1.PersistentVolume, node string) *storagev1.VolumeAttachment {
	name := pv.Name
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: attachmentName(pv.Spec.CSI.VolumeHandle, pv.Spec.CSI.Driver, node)},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: pv.Spec.CSI.Driver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name},
		},
	}
}

// attachmentName returns the name under which a kubelet looks up the attachment.
func attachmentName(handle, driver, node string) string {
	sum := sha256.Sum256([]byte(handle + driver + node))
	return "csi-" + hex.EncodeToString(sum[:])
}

// terminal reports whether a pod has released its node's resources.
func terminal(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}
