package guest

import (
	"fmt"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// QEMU 7.2 omits the guest's memory barriers when one thread emulates all CPUs, although its devices run in other
// threads. On two CPUs of the host, the guest and its disk can then each miss the other's last write to their queue,
// and both wait forever. So all threads of a machine run on one CPU of the host.

// machines counts the machines of this process, so that those that run together get different CPUs.
var machines atomic.Int64

// nextHostCPU returns the CPU of the host for a new machine.
func nextHostCPU() (int, error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return 0, fmt.Errorf("list the host's CPUs: %w", err)
	}

	var cpus []int
	for cpu := 0; len(cpus) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return cpus[machines.Add(1)%int64(len(cpus))], nil
}
