package podadmit

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podclaims"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// A Decision is the result of a pod's admission. The zero value admits the pod.
type Decision struct {
	Reason, Message string    // why the pod is rejected, for its status
	Preempt         []*v1.Pod // pods that must terminate before this one fits
	Wait            bool      // the decision is not known yet
	Resource        string    // the resource that Preempt frees
}

func (d Decision) admits() bool { return d.Reason == "" && !d.Wait && len(d.Preempt) == 0 }

// A Handler decides on one aspect of a pod's admission. others are the pods that use resources on
// the node. A Handler must not block.
type Handler func(pod *v1.Pod, others []*v1.Pod) Decision

// A Chain is a sequence of handlers. The zero value admits every pod. Append must not be called
// concurrently with Admit.
type Chain struct{ handlers []Handler }

// Append adds handlers to the end of the chain.
func (c *Chain) Append(handlers ...Handler) { c.handlers = append(c.handlers, handlers...) }

// Admit returns the first decision that does not admit the pod, without calling later handlers.
func (c *Chain) Admit(pod *v1.Pod, others []*v1.Pod) Decision {
	for _, handle := range c.handlers {
		if d := handle(pod, others); !d.admits() {
			return d
		}
	}
	return Decision{}
}

// ShutdownHandler rejects pods, with upstream's message, while shutdownErr returns an error.
func ShutdownHandler(shutdownErr func() error) Handler {
	return func(*v1.Pod, []*v1.Pod) Decision {
		if shutdownErr() != nil {
			return Decision{Reason: reason.NodeShutdown, Message: "Pod was rejected as the node is shutting down."}
		}
		return Decision{}
	}
}

// deviceAllocator is the device manager.
type deviceAllocator interface {
	// Admit allocates a pod's devices. known is false while the allocation is in progress.
	Admit(pod *v1.Pod, others []*v1.Pod) (known bool, err error)
	// AdjustAllocatable returns allocatable with at least the devices that the pod has.
	AdjustAllocatable(uid types.UID, allocatable v1.ResourceList) v1.ResourceList
}

// DeviceHandler allocates a pod's devices, and rejects it with upstream's message if that fails.
func DeviceHandler(allocator deviceAllocator) Handler {
	return func(pod *v1.Pod, others []*v1.Pod) Decision {
		known, err := allocator.Admit(podclaims.WithoutExtended(pod), others)
		if !known {
			return Decision{Wait: true}
		}
		return afterAllocation(err)
	}
}

// CPUHandler allocates a pod's exclusive CPUs, and rejects it with upstream's message if that fails.
func CPUHandler(allocate func(pod *v1.Pod, others []*v1.Pod) error) Handler {
	return func(pod *v1.Pod, others []*v1.Pod) Decision { return afterAllocation(allocate(pod, others)) }
}

// afterAllocation returns the decision for the result of a device or CPU allocation.
func afterAllocation(err error) Decision {
	if err == nil {
		return Decision{}
	}
	return Decision{Reason: reason.UnexpectedAdmissionError, Message: fmt.Sprintf("Allocate failed due to %v, which is unexpected", err)}
}

// A NodeSource provides the current values of a [Node].
type NodeSource struct {
	Node          func() *v1.Node // returns nil while the Node is unknown
	Devices       deviceAllocator
	Pressure      func() []v1.NodeConditionType
	AppArmor      func() bool
	UnsafeSysctls []string
}

// NodeHandler applies [AdmitOrPreempt] to the node's current state.
func NodeHandler(source NodeSource) Handler {
	return func(pod *v1.Pod, others []*v1.Pod) Decision {
		preemption, rejection := AdmitOrPreempt(source.nodeFor(pod), pod, others)
		var d Decision
		if rejection != nil {
			d.Reason = rejection.Reason
			d.Message = rejection.Message
		}
		if preemption != nil {
			d.Preempt = preemption.Victims
			d.Resource = string(preemption.Resource)
		}
		return d
	}
}

// nodeFor returns the Node to check a pod against. The pod may have devices that the API's Node
// does not list as allocatable.
func (s NodeSource) nodeFor(pod *v1.Pod) Node {
	n := Node{AppArmor: s.AppArmor(), Pressure: s.Pressure(), UnsafeSysctls: s.UnsafeSysctls}
	if node := s.Node(); node != nil {
		adjusted := *node
		adjusted.Status.Allocatable = s.Devices.AdjustAllocatable(pod.UID, node.Status.Allocatable)
		n.Node = &adjusted
	}
	return n
}
