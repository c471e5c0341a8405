package nodeclient

import (
	"slices"
	"sort"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// maxItems limits the containers of a node. In a Summary or the compact form, it limits the pods,
	// containers and volumes together.
	maxItems = 10_000
	// maxNameBytes is the longest name of a Kubernetes object.
	maxNameBytes = 253
	// maxLineBytes limits a line of text. The longest valid one has under 1 KiB.
	maxLineBytes = 8 << 10
)

func tooManyItems() error {
	f := failure(v1alpha1.BodyTooLarge, "the response lists more than %d pods, containers and volumes", maxItems)
	f.Remedy = "check that this port is a kubelet's, and remove the node's finished pods"
	return f
}

// A reportBuilder builds the Report for one response. It also updates the node's [roster], the containers that
// the node last listed. It is reusable across nodes.
type reportBuilder struct {
	store.Report
	now         int64 // Unix milliseconds, for samples without a timestamp
	scrapeError bool  // the kubelet reports a collection error

	// roster has one member for each element of Containers. It is invalid between begin and a successful
	// finish.
	roster *roster
	// added maps the containers that are new in this response to their indexes in Containers. They follow the
	// sorted containers of the roster.
	added   map[store.ContainerRef]int
	scratch scratch
	text    [maxLineBytes]byte // the lines being parsed
}

// noSample returns a Sample with all values missing.
func noSample() store.Sample { return store.Sample{Memory: store.Unknown, Swap: store.Unknown} }

func (b *reportBuilder) begin(r *roster, now time.Time) {
	b.Report = store.Report{Node: noSample(), Containers: b.Containers[:0], Pods: b.Pods[:0]}
	b.roster = r
	b.added = nil
	b.now = now.UnixMilli()
	b.scrapeError = false
	for i := range r.members {
		b.Containers = append(b.Containers, store.ContainerSample{ContainerRef: r.ref(&r.members[i]), Sample: noSample()})
	}
}

// end drops any buffers that an unusually large node has grown.
func (b *reportBuilder) end() {
	const usualContainers = 1024
	if max(cap(b.Containers), cap(b.scratch.containers), cap(b.Pods)) > usualContainers {
		b.Containers = nil
		b.Pods = nil
		b.scratch = scratch{}
	}
	clear(b.Containers)
	clear(b.Pods)
	b.roster = nil
	b.added = nil
	b.Disk = nil
}

func validName(name string) bool { return name != "" && len(name) <= maxNameBytes }

// expectedContainer advances the roster to the container that it predicted, and returns that container's
// sample.
func (b *reportBuilder) expectedContainer() *store.Sample {
	r := b.roster
	r.last = r.members[r.last].successor
	return &b.Containers[r.last].Sample
}

// container returns a container's sample, valid until the next call. It returns errUnusable for an
// invalid name.
func (b *reportBuilder) container(ref store.ContainerRef, labels resourcemetrics.Fingerprint) (*store.Sample, error) {
	if !validName(ref.Namespace) || !validName(ref.Pod) || !validName(ref.Name) {
		return nil, errUnusable
	}
	sortedCount := len(b.Containers) - len(b.added)
	i, known := sort.Find(sortedCount, func(i int) int { return ref.Compare(&b.Containers[i].ContainerRef) })
	if !known {
		i, known = b.added[ref]
	}

	r := b.roster
	if !known {
		i = len(b.Containers)
		if i == maxItems {
			return nil, tooManyItems()
		}
		if b.added == nil {
			b.added = map[store.ContainerRef]int{}
		}
		b.added[ref] = i
		b.Containers = append(b.Containers, store.ContainerSample{ContainerRef: ref, Sample: noSample()})
		r.members = append(r.members, member{})
	}
	r.members[i].labels = labels
	r.members[r.last].successor = int32(i)
	return b.expectedContainer(), nil
}

// warnSkipped records that some lines of the response were unusable.
func (b *reportBuilder) warnSkipped(lines int, example error) {
	b.Warning = failure(v1alpha1.BrokenBody, "%v (invalid lines: %d)", example, lines)
}

// finish drops the containers that were not listed this time. It fails if the response has no
// samples because of an error. A virtual kubelet without pods has none either.
func (b *reportBuilder) finish() error {
	if len(b.added) > 0 || slices.ContainsFunc(b.Containers, unlisted) {
		b.arrange()
	}
	switch {
	case len(b.Containers) > 0:
		return nil
	case b.scrapeError:
		return failure(v1alpha1.EmptyBody, "the kubelet reports that it could not collect its statistics")
	case b.IsEmpty() && b.Warning != nil:
		return b.Warning
	default:
		return nil
	}
}

// unlisted reports whether a container of the roster has received no sample from this response.
func unlisted(c store.ContainerSample) bool { return c.Sample == noSample() }

// arrange sorts the listed containers in the report and the roster, and drops the rest.
func (b *reportBuilder) arrange() {
	found := b.Containers
	order := b.listedInOrder()
	b.roster.arrange(order, found, &b.scratch)

	sorted := b.scratch.containers[:0]
	for to, from := range order {
		sorted = append(sorted, store.ContainerSample{ContainerRef: b.roster.ref(&b.roster.members[to]), Sample: found[from].Sample})
	}
	clear(found)
	b.Containers = sorted
	b.scratch.containers = found
}

// listedInOrder returns the indexes of the listed containers, sorted by the containers' names. The result is
// valid until the next call.
func (b *reportBuilder) listedInOrder() []int32 {
	compare := func(i, j int32) int { return b.Containers[i].Compare(&b.Containers[j].ContainerRef) }
	order := b.scratch.order[:0]
	for i := range b.Containers {
		if !unlisted(b.Containers[i]) {
			order = append(order, int32(i))
		}
	}
	// Only the added containers are out of order, which suits the insertion sort of SortStableFunc.
	slices.SortStableFunc(order, compare)
	b.scratch.order = order
	return order
}
