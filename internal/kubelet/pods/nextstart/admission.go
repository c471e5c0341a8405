package nextstart

import (
	"maps"
	"math"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
)

// rejections runs admission for the pods again, oldest first as after a reboot, and returns the pods that
// fail. A running pod is exempt from admission, so a change of the node's labels, taints, reservations or
// settings does not affect it until its next start.
func (n Node) rejections(pods []*v1.Pod) map[types.UID][]Obstacle {
	const remedy = "adapt the pod to the node's labels, taints and settings, or change those"
	pods = slices.Clone(pods)
	slices.SortStableFunc(pods, func(a, b *v1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	node := withUnlimitedDevices(n.Admission, pods)

	rejected := map[types.UID][]Obstacle{}
	var admitted []*v1.Pod
	for _, pod := range pods {
		preemption, rejection := podadmit.AdmitOrPreempt(node, pod, admitted)
		if rejection != nil && preemption == nil {
			rejected[pod.UID] = []Obstacle{{Cause: "the node does not admit the pod (" + rejection.Message + ")", Remedy: remedy}}
			continue
		}
		if preemption != nil {
			cause := "the node no longer has enough " + string(preemption.Resource) + " for the pod beside its critical pods"
			for _, victim := range preemption.Victims {
				rejected[victim.UID] = []Obstacle{{Cause: cause, Remedy: remedy}}
			}
			admitted = slices.DeleteFunc(admitted, func(other *v1.Pod) bool { return rejected[other.UID] != nil })
		}
		admitted = append(admitted, pod)
	}
	return rejected
}

// withUnlimitedDevices returns the node with an ample supply of each extended resource that the pods use. A
// device plugin withdraws its devices whenever it restarts, so their absence is no reason for a warning here.
// The device manager reports the devices that do not return.
func withUnlimitedDevices(n podadmit.Node, pods []*v1.Pod) podadmit.Node {
	if n.Node == nil {
		return n
	}
	allocatable := v1.ResourceList{}
	maps.Copy(allocatable, n.Node.Status.Allocatable)
	for _, pod := range pods {
		for _, c := range criconfig.Containers(pod) {
			for name := range c.Resources.Requests {
				isExtended := strings.Contains(string(name), "/")
				if isExtended {
					allocatable[name] = *resource.NewQuantity(math.MaxInt64, resource.DecimalSI)
				}
			}
		}
	}
	node := *n.Node
	node.Status.Allocatable = allocatable
	n.Node = &node
	return n
}
