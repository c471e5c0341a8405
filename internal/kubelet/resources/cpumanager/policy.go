package cpumanager

import (
	"fmt"
	"io/fs"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/kubelet/config/v1beta1"
	"k8s.io/utils/cpuset"
)

// The values of cpuManagerPolicy.
const (
	policyNone   = "none"
	policyStatic = "static"
)

// A Policy contains the settings of the CPU and topology managers. The zero value pins nothing.
type Policy struct {
	// Static gives exclusive CPUs to the containers that qualify.
	Static bool
	// Reserved are the CPUs that are never exclusive. If it is empty, ReservedCount CPUs are chosen.
	Reserved      cpuset.CPUSet
	ReservedCount int
	// Topology is the topologyManagerPolicy, or empty for none.
	Topology string
	// Period is the interval between reconciliations while nothing changes. Default: 10s.
	Period time.Duration
}

// PolicyOf returns the policy of a defaulted configuration.
func PolicyOf(k *v1beta1.KubeletConfiguration) (Policy, error) {
	reserved, err := cpuset.Parse(k.ReservedSystemCPUs)
	if err != nil {
		return Policy{}, fmt.Errorf("reservedSystemCPUs: %w", err)
	}
	var sum resource.Quantity
	for _, amounts := range []map[string]string{k.KubeReserved, k.SystemReserved} {
		if text, ok := amounts["cpu"]; ok {
			amount, err := resource.ParseQuantity(text)
			if err != nil {
				return Policy{}, fmt.Errorf("reserved cpu %q: %w", text, err)
			}
			sum.Add(amount)
		}
	}
	p := Policy{
		Static: k.CPUManagerPolicy == policyStatic, Period: k.CPUManagerReconcilePeriod.Duration,
		Reserved: reserved, ReservedCount: int(sum.Value()), // rounded up
	}
	if k.TopologyManagerPolicy != v1beta1.NoneTopologyManagerPolicy {
		p.Topology = k.TopologyManagerPolicy
	}
	return p, nil
}

// CheckHost returns an error if the host cannot meet the topology policy. With one NUMA node every
// allocation is aligned, and so meets every policy. sys is the root of sysfs.
func (p Policy) CheckHost(sys fs.FS) error {
	if p.Topology == "" {
		return nil
	}
	nodes, err := numaNodes(sys)
	if len(nodes) > 1 {
		return fmt.Errorf("topologyManagerPolicy: %q is supported only with one NUMA node, and this host has %d: remove it, and run pods that need NUMA alignment on other nodes",
			p.Topology, len(nodes))
	}
	return err
}

// reserve returns the reserved CPUs. There is at least one, even if all configured ones are offline,
// so the shared pool is never empty.
func (p Policy) reserve(t topology) cpuset.CPUSet {
	if p.Reserved.IsEmpty() {
		return t.take(t.cpus, max(p.ReservedCount, 1))
	}
	if online := p.Reserved.Intersection(t.cpus); !online.IsEmpty() {
		return online
	}
	return t.take(t.cpus, 1)
}
