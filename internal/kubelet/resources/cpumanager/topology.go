package cpumanager

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"k8s.io/utils/cpuset"
)

// A topology groups the CPUs that pods can use. Sockets and cores each contain every CPU once.
type topology struct {
	cpus    cpuset.CPUSet
	numa    map[int]cpuset.CPUSet // by node ID; a node that has only memory is empty
	sockets []cpuset.CPUSet
	cores   []cpuset.CPUSet
}

// onlineCPUs returns the host's online CPUs. sys is the root of sysfs.
func onlineCPUs(sys fs.FS) (cpuset.CPUSet, error) {
	return readList(sys, "devices/system/cpu/online")
}

// numaNodes returns the IDs of the host's NUMA nodes. A kernel without NUMA support lists none.
func numaNodes(sys fs.FS) ([]int, error) {
	ids, err := readList(sys, "devices/system/node/online")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return ids.List(), err
}

// readTopology returns the topology of the given online CPUs.
func readTopology(sys fs.FS, cpus cpuset.CPUSet) (t topology, err error) {
	t = topology{cpus: cpus, numa: map[int]cpuset.CPUSet{}}
	t.sockets, err = readGroups(sys, cpus, "core_siblings_list")
	if err != nil {
		return t, err
	}

	t.cores, err = readGroups(sys, cpus, "thread_siblings_list")
	if err != nil {
		return t, err
	}
	ids, err := numaNodes(sys)
	if err != nil {
		return t, err
	}
	if len(ids) == 0 {
		t.numa[0] = cpus
	}

	for _, id := range ids {
		members, err := readList(sys, "devices/system/node/node"+strconv.Itoa(id)+"/cpulist")
		if err != nil {
			return t, err
		}
		t.numa[id] = members.Intersection(cpus)
	}
	return t, nil
}

// readGroups partitions cpus by a list of siblings. A CPU without that list is a group of its own.
func readGroups(sys fs.FS, cpus cpuset.CPUSet, list string) ([]cpuset.CPUSet, error) {
	var groups []cpuset.CPUSet
	for left := cpus; !left.IsEmpty(); {
		first := lowest(left)
		siblings, err := readList(sys, "devices/system/cpu/cpu"+strconv.Itoa(first)+"/topology/"+list)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		group := siblings.Intersection(left).Union(cpuset.New(first))
		groups = append(groups, group)
		left = left.Difference(group)
	}
	return groups, nil
}

// readList reads a file in the kernel's list format, such as 0-3,8.
func readList(sys fs.FS, name string) (cpuset.CPUSet, error) {
	data, err := fs.ReadFile(sys, name)
	if err != nil {
		return cpuset.CPUSet{}, fmt.Errorf("read the CPU topology: %w", err)
	}
	list, err := cpuset.Parse(strings.TrimSpace(string(data)))
	if err != nil {
		return cpuset.CPUSet{}, fmt.Errorf("read the CPU topology: %s: %w", name, err)
	}
	return list, nil
}

// lowest returns the lowest CPU of a set that is not empty.
func lowest(cpus cpuset.CPUSet) int { return slices.Min(cpus.UnsortedList()) }
