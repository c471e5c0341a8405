package standalone

import (
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
)

// limitPods applies the settings that limit all pods together. Unless the user has set a
// reservation or its enforcement, pods have no common cgroup limit.
func (n *node) limitPods(agent *kubelet.Config, k *kubeletconfig.KubeletConfiguration) error {
	agent.Node.MaxPods, agent.Node.PodsPerCore = int64(k.MaxPods), int64(k.PodsPerCore)
	if set := n.cfg.Kubelet; len(set.KubeReserved)+len(set.SystemReserved)+len(set.EnforceNodeAllocatable) == 0 {
		return nil
	}
	reservation, err := podcgroup.ReservationOf(k)
	agent.Reservation = &reservation
	return err
}
