package store

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Unknown marks a value that the kubelet did not report.
const Unknown = -1

// A Target holds the fields of a Node that scraping needs. It is immutable once shared.
type Target struct {
	Name      string
	UID       types.UID
	Created   time.Time
	Ready     bool
	Addresses []corev1.NodeAddress
	Port      int    // status.daemonEndpoints; 0 if there is none
	Path      string // the annotation metrics.k8s.io/resource-metrics-path, if any
	Skip      string // the reason that the node is not scraped; empty if it is
	Capacity  Capacity
}

// SameEndpoint reports whether two targets are the same Node object, reached in the same way.
func (t *Target) SameEndpoint(other *Target) bool {
	return t.UID == other.UID && t.Port == other.Port && t.Path == other.Path && slices.Equal(t.Addresses, other.Addresses)
}

// Capacity is a node's status.capacity. Zero means unknown.
type Capacity struct {
	CPU    int64 // nanocores
	Memory int64 // bytes
}

// A Report is one response from a kubelet.
type Report struct {
	Node Sample
	// Containers is sorted by namespace, pod and name, and has no duplicates.
	Containers []ContainerSample
	// Detailed is set if the response also contains the details: each Sample's Detail, Traffic and Pods.
	Detailed bool
	Traffic  Traffic       // the node's own traffic
	Pods     []PodCounters // sorted by namespace and name
	// Disk decodes the storage usage in the response. It is nil if there is none.
	Disk func() *Disk
	// Clock is the node's time of the response, in whole seconds; zero if not reported.
	Clock time.Time
	// Requested is when the request started, by the server's clock. Zero means now.
	Requested time.Time

	URL   string
	Trust v1alpha1.Trust
	// Warning describes any part of the response that could not be parsed.
	Warning *v1alpha1.Failure
}

// IsEmpty reports whether a response has neither the node's usage nor any container.
func (r *Report) IsEmpty() bool {
	return len(r.Containers) == 0 && r.Node.CPU <= 0 && r.Node.Memory <= 0
}

// A Sample is one reading of a node or a container. Zero means missing, except for Memory and Swap.
type Sample struct {
	Counter
	Start  int64 // when the counter began, in Unix milliseconds
	Memory int64 // bytes of the working set, or Unknown
	Swap   int64 // bytes, or Unknown
	Detail
}

// A Counter is cumulative CPU time at one instant.
type Counter struct {
	Time int64 // Unix milliseconds, by the node's clock
	CPU  int64 // core-nanoseconds
}

// A ContainerRef names a container.
type ContainerRef struct{ Namespace, Pod, Name string }

// Compare orders containers by namespace, pod and name.
func (r *ContainerRef) Compare(other *ContainerRef) int {
	if c := ComparePods(r.Namespace, r.Pod, other.Namespace, other.Pod); c != 0 {
		return c
	}
	return strings.Compare(r.Name, other.Name)
}

// A ContainerSample is the Sample of a container.
type ContainerSample struct {
	ContainerRef
	Sample
}
