package podadmit

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// pressure rejects BestEffort pods under memory pressure, and all pods under any other pressure. Static and
// critical pods are admitted, as by upstream's eviction manager. Unlike upstream, pressure also admits a pod
// that this node started before a reboot. The eviction manager evicts that pod if doing so helps.
func pressure(n Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	startedBefore := len(pod.Status.ContainerStatuses) > 0
	exempt := isStatic(pod) || staticpod.IsCritical(pod) || startedBefore
	if len(n.Pressure) == 0 || exempt {
		return nil
	}
	if slices.Equal(n.Pressure, []v1.NodeConditionType{v1.NodeMemoryPressure}) {
		taint := v1.Taint{Key: v1.TaintNodeMemoryPressure, Effect: v1.TaintEffectNoSchedule}
		if qos.GetPodQOS(pod) != v1.PodQOSBestEffort || tolerated(pod, &taint) {
			return nil
		}
	}
	return &Rejection{reason.Evicted, fmt.Sprintf("The node had condition: %v. ", n.Pressure)}
}
