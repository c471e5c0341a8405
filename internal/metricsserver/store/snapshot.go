package store

import (
	"cmp"
	"slices"
	"sort"
	"strings"
	"time"
)

// A Snapshot is the usage of one node and its pods, plus the state needed to compute the next one.
// It is immutable.
type Snapshot struct {
	Received time.Time     // by the server's clock
	Clock    time.Time     // the node's time of the response; see Report.Clock
	Latency  time.Duration // upper bound on the time from reading Clock to Received
	ClockSet time.Time     // when Clock last jumped, by the server's clock; zero if never
	// OldClock is the latest time, in Unix milliseconds, that Clock can have shown before it jumped. A
	// sample with a later timestamp was certainly taken after the jump.
	OldClock int64
	// Detailed is the time, by the server's clock, of the last report that had details. If it is zero,
	// every Detail and Network in the snapshot is zero or nil too.
	Detailed time.Time
	Node     Series
	Network  Network // the node's own traffic
	// Pods is sorted by namespace and name. It has every pod that the kubelet reports, whatever
	// its phase, with any init containers that are running.
	Pods []Pod
}

// A Pod is the usage of a pod's containers.
type Pod struct {
	Namespace, Name string
	Containers      []Container // the containers that have a Usage, sorted by name
	Pending         []Container // the containers that have no Usage yet or any more, sorted by name
	// Network and Activity are nil while the snapshot has no details, which is usual with upstream's kubelets.
	// As values they would be three fifths of a Pod.
	Network  *Network
	Activity *Activity
}

// A Container is the Series of a container.
type Container struct {
	Name string
	Series
}

// Usage is the resource usage of a node or container.
type Usage struct {
	CPU       int64         // nanocores, the mean over Window
	Memory    int64         // bytes of the working set
	Swap      int64         // bytes, or Unknown
	UnixMilli int64         // the end of Window, by the server's clock; never in the future
	Window    time.Duration // zero if there is no usage yet
}

// NodeUsage returns the usage of the node itself, if there is one. s may be nil.
func (s *Snapshot) NodeUsage() (Usage, bool) {
	if s == nil {
		return Usage{}, false
	}
	return s.Node.Usage, s.Node.Window > 0
}

// Pod returns a pod that has usage for at least one container, or nil. s may be nil.
func (s *Snapshot) Pod(namespace, name string) *Pod {
	if p := s.find(namespace, name); p != nil && len(p.Containers) > 0 {
		return p
	}
	return nil
}

func (s *Snapshot) find(namespace, name string) *Pod {
	if s == nil {
		return nil
	}
	i, ok := sort.Find(len(s.Pods), func(i int) int {
		return ComparePods(namespace, name, s.Pods[i].Namespace, s.Pods[i].Name)
	})
	if !ok {
		return nil
	}
	return &s.Pods[i]
}

// seek returns the named pod of a sorted list, or nil, and the pods that sort after it.
func seek(pods []Pod, namespace, name string) (*Pod, []Pod) {
	for ; len(pods) > 0; pods = pods[1:] {
		if order := ComparePods(pods[0].Namespace, pods[0].Name, namespace, name); order == 0 {
			return &pods[0], pods[1:]
		} else if order > 0 {
			break
		}
	}
	return nil, pods
}

// Points counts the nodes (0 or 1) and containers that have a usage. s may be nil.
func (s *Snapshot) Points() (nodes, containers int) {
	if s == nil {
		return 0, 0
	}
	if s.Node.Window > 0 {
		nodes = 1
	}
	for i := range s.Pods {
		containers += len(s.Pods[i].Containers)
	}
	return nodes, containers
}

// Oldest returns the container that was sampled first. As upstream, its timestamp and window are the pod's.
// p must have a container with usage.
func (p *Pod) Oldest() *Container {
	oldest := &p.Containers[0]
	for i := range p.Containers {
		if c := &p.Containers[i]; c.UnixMilli < oldest.UnixMilli {
			oldest = c
		}
	}
	return oldest
}

// ForAutoscalers returns the pod without the usage that is Early. p may be nil.
func (p *Pod) ForAutoscalers() *Pod {
	if p == nil || !slices.ContainsFunc(p.Containers, func(c Container) bool { return c.Early }) {
		return p
	}

	served := *p
	served.Containers = nil
	served.Pending = slices.Clone(p.Pending)
	for _, c := range p.Containers {
		if c.Early {
			served.Pending = append(served.Pending, Container{Name: c.Name, Series: Series{Gap: gapStartup}})
		} else {
			served.Containers = append(served.Containers, c)
		}
	}
	slices.SortFunc(served.Pending, func(a, b Container) int { return strings.Compare(a.Name, b.Name) })
	return &served
}

// Has reports whether a container has a usage.
func (p *Pod) Has(container string) bool {
	for i := range p.Containers {
		if p.Containers[i].Name == container {
			return true
		}
	}
	return false
}

// WhyNo explains why a container has no usage.
func (p *Pod) WhyNo(container string) string {
	return "container " + container + ": " + p.series(0, container).Gap.String()
}

// series returns a container's Series, or a zero Series. It tries p.Containers[likelyIndex] before it
// searches. p may be nil.
func (p *Pod) series(likelyIndex int, name string) Series {
	if p == nil {
		return Series{}
	}
	if likelyIndex < len(p.Containers) && p.Containers[likelyIndex].Name == name {
		return p.Containers[likelyIndex].Series
	}
	for _, list := range [...][]Container{p.Containers, p.Pending} {
		if i, ok := sort.Find(len(list), func(i int) int { return strings.Compare(name, list[i].Name) }); ok {
			return list[i].Series
		}
	}
	return Series{}
}

// ComparePods is the order of pods everywhere in this package: by namespace, then by name.
func ComparePods(namespaceA, nameA, namespaceB, nameB string) int {
	if c := strings.Compare(namespaceA, namespaceB); c != 0 {
		return c
	}
	return strings.Compare(nameA, nameB)
}

// next returns the snapshot that follows prev, which may be nil.
func next(prev *Snapshot, r *Report, now time.Time, l limits) *Snapshot {
	s := &Snapshot{Received: now, Clock: r.Clock, Latency: now.Sub(cmp.Or(r.Requested, now))}
	u := update{Snapshot: s, limits: l}
	if prev != nil {
		u.elapsed = now.Sub(prev.Received)
		u.stepped = s.observeClock(prev)
	}

	u.isFirst = prev == nil || u.elapsed > max(longestWindow, l.maxAge)
	if u.isFirst {
		prev = &Snapshot{}
	}
	s.Node = prev.Node
	if !prev.Detailed.IsZero() && now.Sub(prev.Detailed) <= l.detailAge {
		s.Detailed = prev.Detailed
		s.Network = prev.Network
	} else {
		s.Node.Detail = Detail{}
	}

	node := r.Node
	node.Memory = cmp.Or(node.Memory, Unknown) // Unlike a container, a node always has a working set.
	u.advance(&s.Node, node)
	s.Pods = u.pods(prev, r.Containers)
	if r.Detailed {
		s.setDetails(r, now, l.minWindow)
	}
	return s
}

// pods applies the samples of containers to the pods of prev. The samples must be sorted by namespace,
// pod and container.
func (u *update) pods(prev *Snapshot, samples []ContainerSample) []Pod {
	pods := make([]Pod, 0, countPods(samples))
	all := make([]Container, 0, len(samples)) // one allocation for all pods
	detailed := !u.Detailed.IsZero()
	earlier := prev.Pods
	for len(samples) > 0 {
		pod := Pod{Namespace: samples[0].Namespace, Name: samples[0].Pod}
		start := len(all)
		var before *Pod
		before, earlier = seek(earlier, pod.Namespace, pod.Name)
		if detailed && before != nil {
			pod.Network = before.Network
			pod.Activity = before.Activity
		}
		for ; len(samples) > 0 && samples[0].Pod == pod.Name && samples[0].Namespace == pod.Namespace; samples = samples[1:] {
			c := Container{Name: samples[0].Name}
			if u.isMeasured(&samples[0]) {
				c.Series = before.series(len(all)-start, c.Name)
				u.advance(&c.Series, samples[0].Sample)
			}
			if !detailed {
				c.Detail = Detail{}
			}
			if c.Window > 0 {
				all = append(all, c)
			} else {
				pod.Pending = append(pod.Pending, c)
			}
		}
		pod.Containers = slices.Clip(all[start:])
		pods = append(pods, pod)
	}
	return pods
}

// isMeasured reports whether a sample has the memory of a running container. Kubelets list finished containers
// with a working set of zero, but a running container has one too if all its memory is swapped out or is
// inactive page cache. Only the pod's status tells the two apart.
func (u *update) isMeasured(sample *ContainerSample) bool {
	if sample.Memory == 0 {
		return u.isRunning != nil && u.isRunning(sample.ContainerRef)
	}
	return sample.Memory > 0
}

func countPods(samples []ContainerSample) (n int) {
	for i := range samples {
		if i == 0 || samples[i].Pod != samples[i-1].Pod || samples[i].Namespace != samples[i-1].Namespace {
			n++
		}
	}
	return n
}
