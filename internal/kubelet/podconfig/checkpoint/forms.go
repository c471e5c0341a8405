package checkpoint

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
)

// This file reduces each kind of object to its form: a copy with only the fields that are stored.

var (
	nodeKey    = checkpointfile.Key{Kind: checkpointfile.Node}
	contactKey = checkpointfile.Key{Kind: checkpointfile.LastContact}
)

func servicesKey(namespace string) checkpointfile.Key {
	return checkpointfile.Key{Kind: checkpointfile.Services, Namespace: namespace}
}

// refKey returns the key of a referenced object. Both types use the same kind names.
func refKey(ref podvolumes.Ref) checkpointfile.Key {
	return checkpointfile.Key{Kind: checkpointfile.Kind(ref.Kind), Namespace: ref.Namespace, Name: ref.Name}
}

// podForm returns a pod without the volatile fields that are recomputed after a restart: readiness
// and addresses. It also drops the resource version and generation, because the stored pod matches
// no version in the API: it has the node's status and allocated resources.
func podForm(pod *v1.Pod) *v1.Pod {
	p := *pod
	p.ManagedFields = nil
	p.ResourceVersion = ""
	p.Generation = 0
	p.Annotations = map[string]string{}
	for name, value := range pod.Annotations {
		if name != staticpod.SourceAnnotation && name != staticpod.SeenAnnotation {
			p.Annotations[name] = value
		}
	}
	s := pod.Status
	p.Status = v1.PodStatus{
		Phase: s.Phase, Reason: s.Reason, Message: s.Message, StartTime: s.StartTime, QOSClass: s.QOSClass,
		Conditions:                 conditionsOfOthers(s.Conditions),
		InitContainerStatuses:      containersForm(s.InitContainerStatuses),
		ContainerStatuses:          containersForm(s.ContainerStatuses),
		EphemeralContainerStatuses: containersForm(s.EphemeralContainerStatuses),

		ResourceClaimStatuses:       s.ResourceClaimStatuses,
		ExtendedResourceClaimStatus: s.ExtendedResourceClaimStatus,
	}
	return &p
}

// conditionsOfOthers returns the conditions that the node does not recompute, such as the
// scheduler's and readiness gates.
func conditionsOfOthers(all []v1.PodCondition) []v1.PodCondition {
	return slices.DeleteFunc(slices.Clone(all), func(c v1.PodCondition) bool {
		switch c.Type {
		case v1.PodReady, v1.ContainersReady, v1.PodInitialized, v1.PodReadyToStartContainers:
			return true
		default:
			return false
		}
	})
}

// containersForm returns container statuses without their volatile fields.
func containersForm(all []v1.ContainerStatus) []v1.ContainerStatus {
	forms := make([]v1.ContainerStatus, 0, len(all))
	for _, c := range all {
		c.Ready = false
		c.Started = nil
		if c.State.Waiting != nil {
			c.State = v1.ContainerState{} // the waiting reason changes with each attempt
		}
		forms = append(forms, c)
	}
	return forms
}

// nodeForm returns the fields of a Node that admission and container configuration use.
func nodeForm(node *v1.Node) *v1.Node {
	return &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: node.Name, UID: node.UID, Labels: node.Labels},
		Spec:       v1.NodeSpec{PodCIDR: node.Spec.PodCIDR, PodCIDRs: node.Spec.PodCIDRs, ProviderID: node.Spec.ProviderID, Taints: node.Spec.Taints},
		Status: v1.NodeStatus{
			Capacity: node.Status.Capacity, Allocatable: node.Status.Allocatable, Addresses: node.Status.Addresses,
			Features: node.Status.Features, RuntimeHandlers: node.Status.RuntimeHandlers,
		},
	}
}

// servicesForm returns the fields of services that environment variables use.
func servicesForm(services []*v1.Service) []v1.Service {
	forms := make([]v1.Service, 0, len(services))
	for _, s := range services {
		forms = append(forms, v1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: s.Namespace, Name: s.Name},
			Spec:       v1.ServiceSpec{Type: s.Spec.Type, ClusterIP: s.Spec.ClusterIP, ClusterIPs: s.Spec.ClusterIPs, Ports: s.Spec.Ports},
		})
	}
	return forms
}
