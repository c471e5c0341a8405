package kubelet

import (
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
)

// hostPortHandler applies [Config.AdmitPorts], which may be nil. It covers the pods that no scheduler binds, such as
// static pods. Its reason is upstream's for a host port that another pod has.
func hostPortHandler(admit func(*v1.Pod) error) podadmit.Handler {
	return func(pod *v1.Pod, _ []*v1.Pod) podadmit.Decision {
		if admit == nil {
			return podadmit.Decision{}
		}
		if err := admit(pod); err != nil {
			return podadmit.Decision{Reason: "NodePorts", Message: err.Error()}
		}
		return podadmit.Decision{}
	}
}
