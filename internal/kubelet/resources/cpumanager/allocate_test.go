package cpumanager

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/cpuset"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// sysfs describes a host with one NUMA node per socket. As on x86, the first threads of all cores
// are numbered before the second ones.
func sysfs(sockets, coresPerSocket, threads int) fstest.MapFS {
	sys := fstest.MapFS{}
	put := func(list []int, format string, args ...any) {
		sys["devices/system/"+fmt.Sprintf(format, args...)] = &fstest.MapFile{Data: []byte(cpuset.New(list...).String() + "\n")}
	}
	cores := sockets * coresPerSocket
	var all []int
	bySocket, byCore := map[int][]int{}, map[int][]int{}
	for cpu := range cores * threads {
		core := cpu % cores
		all, byCore[core] = append(all, cpu), append(byCore[core], cpu)
		bySocket[core/coresPerSocket] = append(bySocket[core/coresPerSocket], cpu)
	}
	put(all, "cpu/online")
	put(slices.Collect(maps.Keys(bySocket)), "node/online")
	for _, cpu := range all {
		socket := cpu % cores / coresPerSocket
		put(byCore[cpu%cores], "cpu/cpu%d/topology/thread_siblings_list", cpu)
		put(bySocket[socket], "cpu/cpu%d/topology/core_siblings_list", cpu)
		put(bySocket[socket], "node/node%d/cpulist", socket)
	}
	return sys
}

func topologyOf(t *testing.T, sys fstest.MapFS) topology {
	t.Helper()
	cpus, err := onlineCPUs(sys)
	if err != nil {
		t.Fatal(err)
	}
	host, err := readTopology(sys, cpus)
	if err != nil {
		t.Fatal(err)
	}
	return host
}

func parse(t *testing.T, list string) cpuset.CPUSet {
	t.Helper()
	cpus, err := cpuset.Parse(list)
	if err != nil {
		t.Fatal(err)
	}
	return cpus
}

func container(name, cpu string) v1.Container {
	amounts := v1.ResourceList{v1.ResourceCPU: resource.MustParse(cpu), v1.ResourceMemory: resource.MustParse("1Mi")}
	return v1.Container{Name: name, Resources: v1.ResourceRequirements{Requests: amounts, Limits: amounts}}
}

// guaranteed returns a Guaranteed pod with the container main.
func guaranteed(name, cpu string) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)},
		Spec:       v1.PodSpec{Containers: []v1.Container{container("main", cpu)}},
	}
}

func TestRequests(t *testing.T) {
	pod := guaranteed("web", "2")
	pod.Spec.InitContainers = []v1.Container{container("init", "3"), container("sidecar", "1000m")}
	pod.Spec.InitContainers[1].RestartPolicy = new(v1.ContainerRestartPolicyAlways)
	pod.Spec.Containers = append(pod.Spec.Containers, container("fraction", "1500m"))
	if got, want := requestsOf(pod), []request{{"init", 3, true}, {"sidecar", 1, false}, {"main", 2, false}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	burstable, podLevel := pod.DeepCopy(), pod.DeepCopy()
	burstable.Spec.Containers[1].Resources.Limits = nil
	podLevel.Spec.Resources = new(container("", "8").Resources)
	if got := append(requestsOf(burstable), requestsOf(podLevel)...); len(got) > 0 {
		t.Errorf("Burstable, and with pod-level resources: got %v, want none", got)
	}
}

func TestTake(t *testing.T) {
	host := topologyOf(t, sysfs(2, 3, 2)) // the sockets are 0-2,6-8 and 3-5,9-11
	for name, c := range map[string]struct {
		free  string
		count int
		want  string
	}{
		"the first thread":              {"0-11", 1, "0"},
		"a whole core":                  {"1-11", 2, "1,7"},
		"the rest of a used core":       {"1-11", 1, "6"},
		"a core and the rest of one":    {"1-11", 3, "1,6-7"},
		"a whole socket":                {"1-11", 6, "3-5,9-11"},
		"the fuller socket":             {"0-2,5-8,11", 2, "5,11"},
		"threads when no core is whole": {"0-2", 2, "0-1"},
	} {
		if got := host.take(parse(t, c.free), c.count).String(); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestAssignProperties(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	subset := func(of cpuset.CPUSet, oneIn int) cpuset.CPUSet {
		return cpuset.New(slices.DeleteFunc(of.List(), func(int) bool { return random.IntN(oneIn) == 0 })...)
	}
	for range 1000 {
		host := topologyOf(t, sysfs(1+random.IntN(2), 1+random.IntN(6), 1+random.IntN(2)))
		free := subset(host.cpus, 4)
		var requests []request
		stale := assignment{}
		for i := range 1 + random.IntN(4) {
			name := fmt.Sprint("c", i)
			requests = append(requests, request{name, 1 + random.IntN(3), random.IntN(3) == 0})
			stale[name] = subset(subset(host.cpus, 2), 2)
		}
		for _, previous := range []assignment{nil, stale} {
			got, err := host.assign(requests, free, previous)
			if fits := peak(requests) <= free.Size(); fits != (err == nil) {
				t.Fatalf("%v from %s: got the error %v", requests, free, err)
			} else if !fits {
				continue
			}
			if err := checkAssignment(got, requests, free); err != nil {
				t.Fatalf("%v from %s after %v: got %v: %v", requests, free, previous, got, err)
			}
			again, err := host.assign(requests, host.cpus, got)
			if diff := cmp.Diff(got, again, cmp.Comparer(cpuset.CPUSet.Equals)); err != nil || diff != "" {
				t.Fatalf("%v from %s: a valid assignment changed: %v\n%s", requests, free, err, diff)
			}
		}
		if count := random.IntN(free.Size() + 1); !wholeCoresFirst(host, free, count) {
			t.Fatalf("%d of %s: got %s, which splits a core needlessly", count, free, host.take(free, count))
		}
	}
}

func checkAssignment(got assignment, requests []request, free cpuset.CPUSet) error {
	available := free
	for _, r := range requests {
		cpus := got[r.container]
		if cpus.Size() != r.count || !cpus.IsSubsetOf(available) {
			return fmt.Errorf("%s must have %d of %s", r.container, r.count, available)
		}
		if !r.exits {
			available = available.Difference(cpus)
		}
	}
	if got.cpus().Size() != peak(requests) {
		return fmt.Errorf("the pod must hold %d CPUs", peak(requests))
	}
	return nil
}

// wholeCoresFirst reports whether take returns as many whole cores as possible.
func wholeCoresFirst(host topology, free cpuset.CPUSet, count int) bool {
	whole := func(cpus cpuset.CPUSet) int {
		return len(slices.DeleteFunc(slices.Clone(host.cores), func(core cpuset.CPUSet) bool { return !core.IsSubsetOf(cpus) }))
	}
	return whole(host.take(free, count)) == min(whole(free), count/host.cores[0].Size())
}
