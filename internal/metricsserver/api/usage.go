package api

import (
	"fmt"
	"iter"
	"math"
	"sort"
	"time"
	"unique"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// A usage is a ResourceList in nanocores and bytes. ephemeral and swap may be store.Unknown.
type usage struct{ cpu, ephemeral, memory, swap int64 }

func (u usage) appendJSON(b []byte) []byte {
	b = appendNanocores(append(b, `,"usage":{"cpu":"`...), u.cpu)
	if u.ephemeral != store.Unknown {
		b = appendBytes(append(b, `","ephemeral-storage":"`...), u.ephemeral)
	}
	b = appendBytes(append(b, `","memory":"`...), u.memory)
	if u.swap != store.Unknown {
		b = appendBytes(append(b, `","swap":"`...), u.swap)
	}
	return append(b, `"}`...)
}

func (u usage) appendProto(b []byte, number byte) []byte {
	var text [24]byte
	b = appendQuantityEntry(b, number, "cpu", appendNanocores(text[:0], u.cpu))
	if u.ephemeral != store.Unknown {
		b = appendQuantityEntry(b, number, "ephemeral-storage", appendBytes(text[:0], u.ephemeral))
	}
	b = appendQuantityEntry(b, number, "memory", appendBytes(text[:0], u.memory))
	if u.swap != store.Unknown {
		b = appendQuantityEntry(b, number, "swap", appendBytes(text[:0], u.swap))
	}
	return b
}

// appendQuantityEntry appends a map entry whose value is a Quantity, a message with one string
// field. All its lengths fit in one byte.
func appendQuantityEntry(b []byte, number byte, key string, quantity []byte) []byte {
	// These are the tags of the length-delimited fields 1 and 2.
	const (
		first  = 1<<3 | 2
		second = 2<<3 | 2
	)
	keySize := byte(len(key))
	quantitySize := byte(len(quantity))
	// Each nested field adds two bytes, a tag and a length: the key, the Quantity and its string.
	b = append(b, number<<3|2, keySize+quantitySize+6, first, keySize)
	b = append(b, key...)
	b = append(b, second, quantitySize+2, first, quantitySize)
	return append(b, quantity...)
}

// usageColumns returns upstream's columns. Swap is omitted because scripts select columns by
// position.
func (h *Handler) usageColumns() []metav1.TableColumnDefinition {
	columns := []metav1.TableColumnDefinition{
		{Name: "cpu", Type: "string", Format: "quantity"},
		{Name: "memory", Type: "string", Format: "quantity"},
		{Name: "Window", Type: "string", Format: "duration"},
	}
	if h.cfg.EphemeralStorage {
		columns = append(columns, metav1.TableColumnDefinition{Name: "ephemeral-storage", Type: "string", Format: "quantity"})
	}
	return columns
}

func (h *Handler) appendUsageCells(b []byte, u usage, i interval) []byte {
	b = appendNanocores(append(b, `,"`...), u.cpu)
	b = appendBytes(append(b, `","`...), u.memory)
	b = appendDuration(append(b, `",`...), i.window)
	if h.cfg.EphemeralStorage {
		b = appendCells(b, size(known(u.ephemeral)))
	}
	return b
}

// An interval is the window over which a usage was measured.
type interval struct {
	end    int64 // Unix milliseconds
	window time.Duration
}

func (i interval) appendJSON(b []byte) []byte {
	b = appendTime(append(b, `,"timestamp":`...), time.UnixMilli(i.end))
	return appendDuration(append(b, `,"window":`...), i.window)
}

func (i interval) appendProto(b []byte) []byte {
	b = appendTimeField(b, 2, time.UnixMilli(i.end))
	b, start := openField(b, 3)
	b = appendIntField(b, 1, int64(i.window))
	return closeField(b, start)
}

func (h *Handler) observeAge(q *query, sampledUnixMilli int64) {
	h.freshness.Observe(float64(q.now.UnixMilli()-sampledUnixMilli) / 1000)
}

// memoizeByNode returns a function that calls get with an object's node, once for each node. A query thus sees
// the same data each time it iterates.
func memoizeByNode[T any](get func(node string) T) func(*inventory.Object) T {
	seen := map[unique.Handle[string]]T{}
	return func(o *inventory.Object) T {
		value, ok := seen[o.Node]
		if !ok {
			value = get(o.Node.Value())
			seen[o.Node] = value
		}
		return value
	}
}

// samples holds one node's data for one metrics.k8s.io query. Any field may be nil.
type samples struct {
	*store.Snapshot
	disk *store.Disk
	// rest is the pods that follow the last pod found.
	rest []store.Pod
}

// podUsage returns the usage of a pod. Its Pod is nil if no container has usage.
func (s *samples) podUsage(pod *inventory.Object) podUsage {
	sampled := s.find(pod.Namespace, pod.Name).ForAutoscalers()
	if sampled == nil || len(sampled.Containers) == 0 {
		return podUsage{}
	}
	return podUsage{sampled, s.disk.Pod(pod.Namespace, pod.Name)}
}

// find returns a pod that the kubelet reports, or nil. Lists follow the snapshot's order, so it tries
// the next pod before searching; the search's cache misses would be a third of the cost of a list.
func (s *samples) find(namespace, name string) *store.Pod {
	if len(s.rest) == 0 || s.rest[0].Name != name || s.rest[0].Namespace != namespace {
		if s.Snapshot == nil {
			return nil
		}
		i, found := sort.Find(len(s.Pods), func(i int) int { return store.ComparePods(namespace, name, s.Pods[i].Namespace, s.Pods[i].Name) })
		s.rest = s.Pods[i:]
		if !found {
			return nil
		}
	}
	pod := &s.rest[0]
	s.rest = s.rest[1:]
	return pod
}

func (h *Handler) samples(node string) *samples {
	s := &samples{Snapshot: h.cfg.Store.Snapshot(node)}
	if h.cfg.EphemeralStorage {
		s.disk = h.cfg.Store.Disk(node)
	}
	return s
}

// join calls item for each object, and yields the object's metadata with the result. It skips an object for
// which item reports false.
func join[T any](objects iter.Seq[*inventory.Object], item func(*inventory.Object) (T, bool)) iter.Seq2[*inventory.Meta, T] {
	return func(yield func(*inventory.Meta, T) bool) {
		for o := range objects {
			if found, ok := item(o); ok && !yield(&o.Meta, found) {
				return
			}
		}
	}
}

// notFound returns upstream's error with the reason appended.
func notFound(group, resource, name, why string) error {
	err := apierrors.NewNotFound(schema.GroupResource{Group: group, Resource: resource}, name)
	err.ErrStatus.Message += ": " + why
	return err
}

func noSuchNode(q *query) error {
	return apierrors.NewNotFound(schema.GroupResource{Resource: "node"}, q.name)
}

func noSuchPod(q *query) error {
	if q.extended() {
		return notFound("", "pods", q.name, fmt.Sprintf("no pod of that name is pending or running on a node in namespace %q", q.namespace))
	}
	return notFound("", "pods", q.name, fmt.Sprintf("no pod of that name is in phase Running in namespace %q", q.namespace))
}

type nodeUsage struct {
	interval interval
	usage    usage
}

func (h *Handler) nodeMetrics() resource {
	c := collection[nodeUsage]{
		items: func(q *query) iter.Seq2[*inventory.Meta, nodeUsage] {
			samplesOf := memoizeByNode(h.samples)
			return join(q.selected(h.cfg.Nodes.View(q.name)), func(node *inventory.Object) (nodeUsage, bool) {
				s := samplesOf(node)
				u, ok := s.NodeUsage()
				item := nodeUsage{interval{u.UnixMilli, u.Window}, usage{u.CPU, store.Unknown, u.Memory, u.Swap}}
				if s.disk != nil {
					item.usage.ephemeral = s.disk.Node.UsedBytes
				}
				return item, ok
			})
		},
		missing: func(q *query) error {
			if len(h.cfg.Nodes.View(q.name)) == 0 {
				return noSuchNode(q)
			}
			return notFound(metricsGroup, "nodemetrics", q.name, h.cfg.Store.WhyNoNode(q.name))
		},
		json:    func(b []byte, n nodeUsage) []byte { return n.usage.appendJSON(n.interval.appendJSON(b)) },
		proto:   func(b []byte, n nodeUsage) []byte { return n.usage.appendProto(n.interval.appendProto(b), 4) },
		cells:   func(b []byte, n nodeUsage) []byte { return h.appendUsageCells(b, n.usage, n.interval) },
		columns: h.usageColumns(),
		onSent:  func(q *query, n nodeUsage) { h.observeAge(q, n.interval.end) },
	}
	return resource{
		name: "nodes", kind: "NodeMetrics", description: "NodeMetrics is the resource usage of a node.",
		content: metricsv1.NodeMetrics{}, protobuf: true, serve: c.serve,
	}
}

type podUsage struct {
	*store.Pod
	disk *store.PodDisk // may be nil
}

// interval returns the pod's window by the node's clock. An autoscaler compares it with the time at which the
// kubelet found the pod ready.
func (p podUsage) interval() interval {
	c := p.Oldest()
	return interval{c.UnixMilli + c.Skew.Milliseconds(), c.Window}
}

func (p podUsage) containerUsage(c *store.Container) usage {
	u := usage{c.CPU, store.Unknown, c.Memory, c.Swap}
	if p.disk != nil {
		for _, d := range p.disk.Containers {
			if d.Name == c.Name {
				u.ephemeral = d.EphemeralBytes
			}
		}
	}
	return u
}

func (p podUsage) total() usage {
	sum := usage{ephemeral: store.Unknown, swap: store.Unknown}
	for i := range p.Containers {
		sum.cpu += min(p.Containers[i].CPU, math.MaxInt64-sum.cpu)
		sum.memory += min(p.Containers[i].Memory, math.MaxInt64-sum.memory)
	}
	if p.disk != nil {
		sum.ephemeral = p.disk.EphemeralBytes
	}
	return sum
}

func appendPodJSON(b []byte, p podUsage) []byte {
	b = append(p.interval().appendJSON(b), `,"containers":[`...)
	for i := range p.Containers {
		if i > 0 {
			b = append(b, ',')
		}
		c := &p.Containers[i]
		b = appendString(append(b, `{"name":`...), c.Name)
		b = append(p.containerUsage(c).appendJSON(b), '}')
	}
	return append(b, ']')
}

func appendPodProto(b []byte, p podUsage) []byte {
	b = p.interval().appendProto(b)
	for i := range p.Containers {
		c := &p.Containers[i]
		container, start := openField(b, 4)
		container = appendStringField(container, 1, c.Name)
		container = p.containerUsage(c).appendProto(container, 2)
		b = closeField(container, start)
	}
	return b
}

// sampled returns the usage of a pod, or nil if no container has any.
func (h *Handler) sampled(pod *inventory.Object) *store.Pod {
	return h.cfg.Store.Snapshot(pod.Node.Value()).Pod(pod.Namespace, pod.Name)
}

// whyNoPod explains why a pod is not served, given what may be served of it. sampled may be nil.
func (h *Handler) whyNoPod(pod *inventory.Object, sampled *store.Pod) string {
	node := pod.Node.Value()
	if node == "" {
		return "no node has reported the usage of all its containers; see `holdfast metrics status`"
	}
	if sampled != nil {
		if name := pod.Unmeasured(sampled.Has); name != "" {
			return sampled.WhyNo(name)
		}
	}
	return h.cfg.Store.WhyNoPod(node, pod.Namespace, pod.Name)
}

// located returns a pod of which only the metadata is known, with the node that reports it.
func (h *Handler) located(pod *inventory.Object) *inventory.Object {
	located := *pod
	if h.cfg.Locator != nil {
		located.Node = unique.Make(h.cfg.Locator.Node(pod.Namespace, pod.Name))
	}
	return &located
}

func (h *Handler) podMetrics() resource {
	c := collection[podUsage]{
		items: func(q *query) iter.Seq2[*inventory.Meta, podUsage] {
			samplesOf := memoizeByNode(h.samples)
			return join(q.selected(h.cfg.Pods.View(q.namespace, q.name)...), func(pod *inventory.Object) (podUsage, bool) {
				if pod.Node.Value() == "" {
					// The pod's status is unknown. Any container that the kubelet reports may be running, so all
					// must be measured.
					item := samplesOf(h.located(pod)).podUsage(pod)
					return item, item.Pod != nil && len(item.Pending) == 0
				}
				item := samplesOf(pod).podUsage(pod)
				// A pod that is measured only in part is omitted. An autoscaler would divide the usage of
				// some containers by the requests of all.
				return item, item.Pod != nil && pod.Unmeasured(item.Has) == ""
			})
		},
		missing: func(q *query) error {
			for pod := range q.selected(h.cfg.Pods.View(q.namespace, q.name)...) {
				why := h.whyNoPod(pod, h.sampled(pod).ForAutoscalers())
				return notFound(metricsGroup, "podmetrics", q.namespace+"/"+q.name, why)
			}
			return noSuchPod(q)
		},
		json: appendPodJSON, proto: appendPodProto,
		cells:   func(b []byte, p podUsage) []byte { return h.appendUsageCells(b, p.total(), p.interval()) },
		columns: h.usageColumns(),
		onSent:  func(q *query, p podUsage) { h.observeAge(q, p.Oldest().UnixMilli) },
	}
	return resource{
		name: "pods", kind: "PodMetrics", description: "PodMetrics is the resource usage of the containers of a pod.",
		namespaced: true, content: metricsv1.PodMetrics{}, protobuf: true, serve: c.serve,
	}
}
