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
	exits     bool // a regular init container, whose CPUs the later containers reuse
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
	var busy cpuset.CPUSet
	for _, r := range requests {
		if cpus := previous[r.container]; !r.exits && cpus.Size() == r.count && cpus.IsSubsetOf(free.Difference(busy)) {
			out[r.container] = cpus
			busy = busy.Union(cpus)
		}
	}

	// The pod's CPUs are chosen together and then divided, so the pod gets no more than its peak.
	pool := busy
	pool = pool.Union(t.take(previous.cpus().Intersection(free).Difference(pool), need-pool.Size()))
	pool = pool.Union(t.take(free.Difference(pool), need-pool.Size()))

	var sidecars cpuset.CPUSet // of the containers that have started and continue to run
	for _, r := range requests {
		cpus, retained := out[r.container]
		switch {
		case r.exits:
			usable := pool.Difference(sidecars)
			cpus = previous[r.container]
			if cpus.Size() != r.count || !cpus.IsSubsetOf(usable) {
				cpus = t.take(usable, r.count)
			}
		case retained:
			sidecars = sidecars.Union(cpus)
		default:
			cpus = t.take(pool.Difference(busy), r.count)
			busy = busy.Union(cpus)
			sidecars = sidecars.Union(cpus)
		}
		out[r.container] = cpus
	}
	return out, nil
}

// take returns count CPUs of free, or all if there are fewer. Like upstream, it takes whole NUMA
// nodes and sockets, then whole cores, then single threads, each from where the fewest are free.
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

// levels returns the groups of CPUs from the largest kind to the cores.
func (t topology) levels() [][]cpuset.CPUSet {
	nodes := slices.DeleteFunc(slices.Collect(maps.Values(t.numa)), cpuset.CPUSet.IsEmpty)
	if len(t.sockets) < len(nodes) {
		return [][]cpuset.CPUSet{t.sockets, nodes, t.cores}
	}
	return [][]cpuset.CPUSet{nodes, t.sockets, t.cores}
}

// fullestFirst orders the groups of the last level by the free CPUs of the groups that contain
// them, outermost first, and then by their own. The lowest CPU breaks ties.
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
