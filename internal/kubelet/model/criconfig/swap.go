package criconfig

import (
	"strconv"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"
	"k8s.io/kubernetes/pkg/apis/scheduling"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// SwapMax is the cgroup v2 file that limits a container's swap, and its key in the CRI's unified
// resources.
const SwapMax = "memory.swap.max"

// initialResources returns the resources of a new container. Under NoSwap the pod's cgroup already
// prevents swapping, but a container can read only its own limit. The container therefore gets a limit
// of zero too. [Node.Resources] omits this limit, so that a running container without it does not count
// as being resized.
func (n *Node) initialResources(pod *v1.Pod, c *v1.Container) *runtimeapi.LinuxContainerResources {
	out := n.Resources(pod, c)
	if n.NoSwap && !n.LimitedSwap {
		setSwapLimit(out, 0)
	}
	return out
}

func setSwapLimit(r *runtimeapi.LinuxContainerResources, bytes int64) {
	if r.Unified == nil {
		r.Unified = map[string]string{}
	}
	r.Unified[SwapMax] = strconv.FormatInt(bytes, 10)
}

// swapLimit returns the bytes of swap that a container may use under LimitedSwap. A container that requests a
// given share of the host's memory gets the same share of its swap. As upstream, only burstable pods that are
// neither static nor critical get swap, and only for containers that request less than their limit.
func (n *Node) swapLimit(pod *v1.Pod, c *v1.Container) int64 {
	request := c.Resources.Requests.Memory().Value()
	critical := pod.Spec.Priority != nil && *pod.Spec.Priority >= scheduling.SystemCriticalPriority
	switch {
	case critical, staticpod.IsStatic(pod), qos.GetPodQOS(pod) != v1.PodQOSBurstable:
		return 0
	case request == 0, request == c.Resources.Limits.Memory().Value(), request > n.MemoryCapacity:
		return 0
	}
	return int64(float64(request) / float64(n.MemoryCapacity) * float64(n.SwapCapacity))
}
