package handover

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
)

// CheckPods describes the API's pods on a node that use a field or a PersistentVolume that Holdfast
// does not support. It needs only the node's own permissions.
func CheckPods(ctx context.Context, client *kubeapi.Client, node string) (findings []string, err error) {
	pods, err := client.Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String()})
	if err != nil {
		return nil, fmt.Errorf("list the pods of node %s: %w", node, err)
	}
	// A wrong node name also yields no pods, and the check would then pass whatever the node runs.
	if len(pods.Items) == 0 {
		if _, err := client.Nodes.Get(ctx, node, metav1.GetOptions{}); err != nil {
			return nil, fmt.Errorf("get node %s: %w: pass the kubelet's --hostname-override and --kubeconfig", node, err)
		}
	}

	for i := range pods.Items {
		pod := &pods.Items[i]
		if staticpod.IsMirror(pod) || pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed {
			continue
		}
		cause, err := unsupported(ctx, client, pod)
		if err != nil {
			return findings, fmt.Errorf("check the volumes of pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
		if cause != "" {
			findings = append(findings, fmt.Sprintf("pod %s/%s is not supported: %s. Move it to another node", pod.Namespace, pod.Name, cause))
		}
	}
	return findings, nil
}

// unsupported returns why Holdfast cannot run a pod, or "".
func unsupported(ctx context.Context, client *kubeapi.Client, pod *v1.Pod) (cause string, err error) {
	if r := podadmit.Admit(podadmit.Node{}, pod, nil); r != nil && r.Reason == reason.UnsupportedField {
		return r.Message, nil
	}
	if cause := relativeHostPath(pod); cause != "" {
		return cause, nil
	}
	for _, v := range podvolumes.Used(pod) {
		name := workload.ClaimName(pod, v)
		if name == "" {
			continue
		}
		claim, err := client.PersistentVolumeClaims(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if claim.Spec.VolumeName == "" {
			continue
		}
		pv, err := client.PersistentVolumes.Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if cause := podvolumes.SupportedPV(pv); cause != nil {
			return cause.Error(), nil
		}
		if local := pv.Spec.Local; local != nil && !filepath.IsAbs(local.Path) {
			return fmt.Sprintf("PersistentVolume %s: spec.local.path %q is relative", pv.Name, local.Path), nil
		}
		if host := pv.Spec.HostPath; host != nil && !filepath.IsAbs(host.Path) {
			return fmt.Sprintf("PersistentVolume %s: spec.hostPath.path %q is relative", pv.Name, host.Path), nil
		}
		if podvolumes.ForcesReadOnly(pv) && mayWrite(pod, v) {
			return fmt.Sprintf("Holdfast mounts PersistentVolume %s read-only, but the pod's volume %s does not say readOnly", pv.Name, v.Name), nil
		}
	}
	return "", nil
}

// mayWrite reports whether the upstream kubelet lets a container write to the claim of a volume.
func mayWrite(pod *v1.Pod, v *v1.Volume) bool {
	if v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly {
		return false
	}
	return slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(c v1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m v1.VolumeMount) bool { return m.Name == v.Name && !m.ReadOnly })
	})
}

// relativeHostPath describes the first hostPath volume that only the upstream kubelet can mount, or returns "".
func relativeHostPath(pod *v1.Pod) string {
	for i, v := range podvolumes.Used(pod) {
		if v.HostPath != nil && !filepath.IsAbs(v.HostPath.Path) {
			return fmt.Sprintf("spec.volumes[%d] (%s): hostPath.path %q is relative", i, v.Name, v.HostPath.Path)
		}
	}
	return ""
}
