package podadmit

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podclaims"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

const (
	reasonNodeAffinity    = "NodeAffinity"
	reasonTaintToleration = "TaintToleration"
)

// resources rejects a pod that requests more than the other pods leave of the node's allocatable
// resources.
func resources(n Node, pod *v1.Pod, others []*v1.Pod) *Rejection {
	allocatable := n.Node.Status.Allocatable
	if r := checkCapacity(v1.ResourcePods, 1, int64(len(others)), allocatable.Pods().Value()); r != nil {
		return r
	}
	want := checkedRequests(n, pod)
	if len(want) == 0 {
		return nil
	}
	used := map[v1.ResourceName]int64{}
	for _, other := range others { // sum each pod once: this dominates the cost of admission
		theirs := podRequests(other)
		for name := range want {
			used[name] += amount(name, theirs)
		}
	}
	for _, name := range namesInCheckOrder(want) {
		if r := checkCapacity(name, amount(name, want), used[name], amount(name, allocatable)); r != nil {
			return r
		}
	}
	return nil
}

// checkedRequests returns the requests of a pod that must fit the node. They exclude an extended resource that the
// Node does not list, which belongs to the cluster: a scheduler extender accounts for it. No scheduler sees a static pod,
// which instead waits for the resource's device plugin.
func checkedRequests(n Node, pod *v1.Pod) v1.ResourceList {
	want := podRequests(pod)
	maps.DeleteFunc(want, func(name v1.ResourceName, q resource.Quantity) bool {
		_, listed := n.Node.Status.Allocatable[name]
		belongsToCluster := !listed && helper.IsExtendedResourceName(name) && !isStatic(pod)
		return q.IsZero() || belongsToCluster
	})
	return want
}

// podRequests returns what a pod takes from the node's allocatable resources.
func podRequests(pod *v1.Pod) v1.ResourceList {
	return resourcehelper.PodRequests(podclaims.WithoutExtended(pod), resourcehelper.PodResourcesOptions{})
}

// namesInCheckOrder returns the resource names in the order in which upstream checks them.
func namesInCheckOrder(list v1.ResourceList) []v1.ResourceName {
	rank := []v1.ResourceName{v1.ResourceCPU, v1.ResourceMemory, v1.ResourceEphemeralStorage}
	var names []v1.ResourceName
	for name := range list {
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b v1.ResourceName) int {
		i := slices.Index(rank, a)
		j := slices.Index(rank, b)
		if i < 0 {
			i = len(rank)
		}
		if j < 0 {
			j = len(rank)
		}
		return cmp.Or(cmp.Compare(i, j), strings.Compare(string(a), string(b)))
	})
	return names
}

// amount returns the quantity of a resource in list: millicores for CPU, the base unit otherwise.
func amount(name v1.ResourceName, list v1.ResourceList) int64 {
	q := list[name]
	if name == v1.ResourceCPU {
		return q.MilliValue()
	}
	return q.Value()
}

// checkCapacity returns nil if request fits into capacity beside what is used, and otherwise the rejection.
func checkCapacity(name v1.ResourceName, request, used, capacity int64) *Rejection {
	if used+request <= capacity {
		return nil
	}
	return &Rejection{
		Reason:  reason.OutOf + string(name),
		Message: fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", name, request, used, capacity),
	}
}

// predicateFailure returns a rejection formatted like those of the scheduler's filters.
func predicateFailure(name, why string) *Rejection {
	return &Rejection{Reason: name, Message: fmt.Sprintf("Predicate %s failed: %s", name, why)}
}

// placement rejects a pod whose selector, affinity or node name does not match this node.
func placement(n Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	ok, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(n.Node)
	if err != nil {
		return predicateFailure(reasonNodeAffinity, err.Error())
	}
	if !ok {
		return predicateFailure(reasonNodeAffinity, "node(s) didn't match Pod's node affinity/selector")
	}
	if pod.Spec.NodeName != "" && pod.Spec.NodeName != n.Node.Name {
		return predicateFailure("NodeName", "node(s) didn't match the requested node name")
	}
	return nil
}

// A hostPort is a port on the node that a pod uses.
type hostPort struct {
	ip       string
	protocol v1.Protocol
	port     int32
}

// conflicts reports whether p and q are mutually exclusive. The wildcard address conflicts with
// every address.
func (p hostPort) conflicts(q hostPort) bool {
	samePort := p.port == q.port && p.protocol == q.protocol
	addressesOverlap := p.ip == q.ip || p.ip == anyIP || q.ip == anyIP
	return samePort && addressesOverlap
}

const anyIP = "0.0.0.0"

// hostPorts returns the ports that a pod holds for its whole life. Like the scheduler, it skips the init containers
// that run to completion.
func hostPorts(pod *v1.Pod) []hostPort {
	var out []hostPort
	for i, c := range criconfig.Containers(pod) {
		if i < len(pod.Spec.InitContainers) && !criconfig.IsSidecar(c) {
			continue
		}
		for _, p := range c.Ports {
			if p.HostPort <= 0 {
				continue
			}
			out = append(out, hostPort{
				ip:       cmp.Or(p.HostIP, anyIP),
				protocol: cmp.Or(p.Protocol, v1.ProtocolTCP),
				port:     p.HostPort,
			})
		}
	}
	return out
}

// ports rejects a pod whose host ports are in use.
func ports(_ Node, pod *v1.Pod, others []*v1.Pod) *Rejection {
	want := hostPorts(pod)
	if len(want) == 0 {
		return nil
	}
	for _, other := range others {
		for _, taken := range hostPorts(other) {
			if slices.ContainsFunc(want, taken.conflicts) {
				return predicateFailure("NodePorts", "node(s) didn't have free ports for the requested pod ports")
			}
		}
	}
	return nil
}

// taints rejects a pod that does not tolerate a NoExecute taint. Static pods are exempt, because no
// other node could run them.
func taints(n Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	if isStatic(pod) {
		return nil
	}
	for i := range n.Node.Spec.Taints {
		taint := &n.Node.Spec.Taints[i]
		if taint.Effect == v1.TaintEffectNoExecute && !tolerated(pod, taint) {
			return predicateFailure(reasonTaintToleration, "node(s) had taints that the pod didn't tolerate")
		}
	}
	return nil
}

func tolerated(pod *v1.Pod, taint *v1.Taint) bool {
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool {
		otherEffect := t.Effect != "" && t.Effect != taint.Effect
		otherKey := t.Key != "" && t.Key != taint.Key
		switch {
		case otherEffect, otherKey:
			return false
		case t.Operator == v1.TolerationOpExists:
			return true
		default:
			requiresEqual := t.Operator == "" || t.Operator == v1.TolerationOpEqual
			return requiresEqual && t.Key == taint.Key && t.Value == taint.Value
		}
	})
}
