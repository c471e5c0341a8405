package cpumanager

import (
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/kubectl/pkg/util/qos"
	"k8s.io/utils/cpuset"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// An assignment contains the exclusive CPUs of a pod's containers, by name. It is not modified once it
// has been stored.
type assignment map[string]cpuset.CPUSet

// cpus returns all CPUs that are assigned to the pod.
func (a assignment) cpus() cpuset.CPUSet {
	return cpuset.New().Union(slices.Collect(maps.Values(a))...)
}

// within returns the entries of a that use only the given CPUs.
func (a assignment) within(cpus cpuset.CPUSet) assignment {
	out := maps.Clone(a)
	maps.DeleteFunc(out, func(_ string, assigned cpuset.CPUSet) bool { return !assigned.IsSubsetOf(cpus) })
	return out
}

// A request is one container's number of exclusive CPUs.
type request struct {
	container string
	count     int
	// exits is true for an init container that is not a sidecar. It exits before the later containers
	// start, so they reuse its CPUs.
	exits bool
}

// requestsOf returns a pod's requests in start order. As upstream, a container gets exclusive CPUs
// if it requests a whole number of them and its pod is Guaranteed without pod-level resources.
func requestsOf(pod *v1.Pod) []request {
	if qos.GetPodQOS(pod) != v1.PodQOSGuaranteed || resourcehelper.IsPodLevelResourcesSet(pod) {
		return nil
	}
	var requests []request
	for i, c := range criconfig.Containers(pod) {
		if milli := c.Resources.Requests.Cpu().MilliValue(); milli > 0 && milli%1000 == 0 {
			exits := i < len(pod.Spec.InitContainers) && !criconfig.IsSidecar(c)
			requests = append(requests, request{container: c.Name, count: int(milli / 1000), exits: exits})
		}
	}
	return requests
}

// peak returns the highest number of CPUs that the containers use at the same time.
func peak(requests []request) int {
	most := 0
	running := 0
	for _, r := range requests {
		most = max(most, running+r.count)
		if !r.exits {
			running += r.count
		}
	}
	return most
}

// assign chooses the CPUs of a pod's containers from free. A container retains its previous CPUs if
// they are free and their number is right. The error has upstream's wording.
func (t topology) assign(requests []request, free cpuset.CPUSet, previous assignment) (assignment, error) {
	need := peak(requests)
	if need > free.Size() {
		return nil, fmt.Errorf("not enough cpus available to satisfy request: requested=%d, available=%d", need, free.Size())
	}
	// Containers that continue to run go first, so that no other container is given their CPUs.
	out := assignment{}
	var busy cpuset.CPUSet // the CPUs given to containers that do not exit
	for _, r := range requests {
		if r.exits {
			continue
		}
		cpus := previous[r.container]
		if cpus.Size() == r.count && cpus.IsSubsetOf(free.Difference(busy)) {
			out[r.container] = cpus
			busy = busy.Union(cpus)
		}
	}

	// The pod's CPUs are chosen together and then divided, so the pod gets no more than its peak.
	pool := busy
	// Prefer the pod's previous CPUs, and take the rest from any that are free.
	reusable := previous.cpus().Intersection(free).Difference(pool)
	pool = pool.Union(t.take(reusable, need-pool.Size()))
	pool = pool.Union(t.take(free.Difference(pool), need-pool.Size()))

	// running contains the CPUs of the containers that start before r and continue to run.
	var running cpuset.CPUSet
	for _, r := range requests {
		cpus, retained := out[r.container]
		switch {
		case r.exits:
			usable := pool.Difference(running)
			cpus = previous[r.container]
			if cpus.Size() != r.count || !cpus.IsSubsetOf(usable) {
				cpus = t.take(usable, r.count)
			}
		case retained:
			running = running.Union(cpus)
		default:
			cpus = t.take(pool.Difference(busy), r.count)
			busy = busy.Union(cpus)
			running = running.Union(cpus)
		}
		out[r.container] = cpus
	}
	return out, nil
}

// take returns count CPUs of free, or all if there are fewer. Like upstream, it takes whole NUMA
// nodes and sockets, then whole cores, then single threads. At each step it prefers the part of the
// host that has the fewest free CPUs.
func (t topology) take(free cpuset.CPUSet, count int) cpuset.CPUSet {
	var taken cpuset.CPUSet
	levels := t.levels()
	for depth := range levels {
		for _, group := range fullestFirst(levels[:depth+1], free) {
			if group.Size() <= count-taken.Size() && group.IsSubsetOf(free) {
				taken = taken.Union(group)
				free = free.Difference(group)
			}
		}
	}
	for _, core := range fullestFirst(levels, free) {
		for _, cpu := range core.Intersection(free).List() {
			if taken.Size() >= count {
				return taken
			}
			taken = taken.Union(cpuset.New(cpu))
		}
	}
	return taken
}

// levels returns the NUMA nodes, the sockets and the cores, each as a list of groups of CPUs. The level
// with the largest groups is first: a socket may contain several nodes, or a node several sockets.
func (t topology) levels() [][]cpuset.CPUSet {
	nodes := slices.DeleteFunc(slices.Collect(maps.Values(t.numa)), cpuset.CPUSet.IsEmpty)
	if len(t.sockets) < len(nodes) {
		return [][]cpuset.CPUSet{t.sockets, nodes, t.cores}
	}
	return [][]cpuset.CPUSet{nodes, t.sockets, t.cores}
}

// fullestFirst sorts the groups of the last level, those with the fewest free CPUs first. It compares
// the enclosing groups first, from the outermost inward: a core in a fuller socket precedes every core
// in an emptier socket. The lowest CPU breaks ties.
func fullestFirst(levels [][]cpuset.CPUSet, free cpuset.CPUSet) []cpuset.CPUSet {
	rank := map[int][]int{} // by CPU
	for _, groups := range levels {
		for _, group := range groups {
			available := group.Intersection(free).Size()
			id := lowest(group)
			for _, cpu := range group.UnsortedList() {
				rank[cpu] = append(rank[cpu], available, id)
			}
		}
	}
	return slices.SortedFunc(slices.Values(levels[len(levels)-1]), func(a, b cpuset.CPUSet) int {
		return slices.Compare(rank[lowest(a)], rank[lowest(b)])
	})
}
