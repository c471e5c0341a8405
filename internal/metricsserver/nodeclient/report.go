package nodeclient

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/scrapestatus"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	// maxItems limits the containers of a node; in a Summary, its pods, containers and volumes together.
	maxItems = 10_000
	// maxNameBytes is the longest name of a Kubernetes object.
	maxNameBytes = 253
)

func tooManyItems() error {
	f := failure(scrapestatus.BodyTooLarge, "the answer lists more than %d pods, containers and volumes", maxItems)
	f.Remedy = "check that this port is a kubelet's, and remove the node's finished pods"
	return f
}

// A reportBuilder fills the same Report at every scrape of a node. A kubelet lists the same
// containers in the same order for each metric, and nearly always as it did last time. So the
// builder remembers which container followed which, and finds most by one comparison and
// without allocating.
type reportBuilder struct {
	store.Report
	now         int64 // Unix milliseconds, for samples without a time
	scrapeError bool  // the kubelet reports an error of its own

	successor []int32                    // a guess for each of Containers
	last      int                        // index of the container found last
	index     map[store.ContainerRef]int // built when a guess fails
	added     bool                       // Containers may be out of order
}

// noSample is a Sample of which nothing was read.
func noSample() store.Sample { return store.Sample{Swap: store.Unknown} }

func (b *reportBuilder) begin(now time.Time) {
	b.Report = store.Report{Node: noSample(), Containers: b.Containers}
	b.now, b.scrapeError = now.UnixMilli(), false
	for i := range b.Containers {
		b.Containers[i].Sample = noSample()
	}
}

func validName[T string | []byte](name T) bool { return len(name) > 0 && len(name) <= maxNameBytes }

// container returns a container's sample, valid until the next call.
func (b *reportBuilder) container(namespace, pod, name []byte) (*store.Sample, error) {
	if len(b.Containers) > 0 {
		guess := int(b.successor[b.last])
		if c := &b.Containers[guess]; c.Pod == string(pod) && c.Name == string(name) && c.Namespace == string(namespace) {
			b.last = guess
			return &c.Sample, nil
		}
	}
	if b.index == nil {
		b.index = make(map[store.ContainerRef]int, len(b.Containers))
		for i := range b.Containers {
			b.index[b.Containers[i].ContainerRef] = i
		}
	}
	i, known := b.index[store.ContainerRef{Namespace: string(namespace), Pod: string(pod), Name: string(name)}]
	if !known {
		if i = len(b.Containers); i == maxItems {
			return nil, tooManyItems()
		}
		ref := store.ContainerRef{Namespace: string(namespace), Pod: string(pod), Name: string(name)}
		b.Containers = append(b.Containers, store.ContainerSample{ContainerRef: ref, Sample: noSample()})
		b.successor = append(b.successor, 0)
		b.index[ref], b.added = i, true
	}
	b.successor[b.last], b.last = int32(i), i
	return &b.Containers[i].Sample, nil
}

// skipped notes that some of the answer could not be used.
func (b *reportBuilder) skipped(lines int, example error) {
	b.Warning = failure(scrapestatus.BrokenBody, "%v (invalid lines: %d)", example, lines)
}

// finish drops the containers that were not listed this time, and fails if nothing was.
func (b *reportBuilder) finish() error {
	b.Containers = slices.DeleteFunc(b.Containers, func(c store.ContainerSample) bool { return c.Sample == noSample() })
	if b.added || len(b.Containers) != len(b.successor) {
		b.Containers = slices.Clone(b.Containers) // without spare capacity
		slices.SortFunc(b.Containers, func(x, y store.ContainerSample) int {
			return cmp.Or(store.ComparePods(x.Namespace, x.Pod, y.Namespace, y.Pod), strings.Compare(x.Name, y.Name))
		})
		packNames(b.Containers)
		b.successor, b.last = make([]int32, len(b.Containers)), 0
	}
	b.index, b.added = nil, false
	switch {
	case len(b.Containers) > 0:
		return nil
	case b.scrapeError:
		return failure(scrapestatus.EmptyBody, "the kubelet reports that it could not collect its statistics")
	case b.Node.CPU > 0 || b.Node.Memory > 0:
		return nil
	case b.Warning != nil:
		return b.Warning
	default:
		return failure(scrapestatus.EmptyBody, "the answer has no samples")
	}
}

// packNames moves the names of a node into one allocation, each once. Every scrape and every
// list reads them all, and scattered over the heap each would be a cache miss.
func packNames(containers []store.ContainerSample) {
	names := make([]*string, 0, 3*len(containers))
	for i := range containers {
		c := &containers[i]
		names = append(names, &c.Namespace, &c.Pod, &c.Name)
	}
	var text []byte
	offsets := make(map[string]int, len(containers))
	for _, name := range names {
		if _, seen := offsets[*name]; !seen {
			offsets[*name], text = len(text), append(text, *name...)
		}
	}
	packed := string(text)
	for _, name := range names {
		*name = packed[offsets[*name]:][:len(*name)]
	}
}
