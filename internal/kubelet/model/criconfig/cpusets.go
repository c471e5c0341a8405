package criconfig

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/cpuset"
)

// CPUSets lists the CPUs on which a pod's containers run. The zero value pins nothing.
type CPUSets struct {
	Exclusive map[string]cpuset.CPUSet // by container name
	Shared    cpuset.CPUSet            // for the other containers
}

// Of returns the CPUs of a container.
func (s CPUSets) Of(container string) cpuset.CPUSet {
	if cpus, ok := s.Exclusive[container]; ok {
		return cpus
	}
	return s.Shared
}

func (n *Node) cpuSets(pod *v1.Pod) CPUSets {
	if n.CPUSets == nil {
		return CPUSets{}
	}
	return n.CPUSets(pod)
}
