// Package store converts kubelet samples to usage and holds the latest usage of each node.
//
// Each node has an immutable Snapshot that is replaced when the node responds, so there is no round
// to wait for and readers may retain snapshots. A pod is looked up in the snapshot of the node that
// it is bound to. A kubelet that reports a pod that has moved, or one that it never ran, therefore
// has no effect.
//
// A usage is the true mean over its stated window, between two samples of one instance by one clock.
// A sample that cannot be paired in this way starts a new window, and the last usage is served meanwhile.
//
// The package starts no goroutines. A Store is safe for concurrent use.
package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// retentionPeriods is the default lifetime of a sample, in periods.
const retentionPeriods = 3

// Config configures a Store.
type Config struct {
	// Resolution is the time between two scrapes of a node. It must be positive.
	Resolution time.Duration
	// DiskResolution is the same for storage; zero if that is not collected.
	DiskResolution time.Duration
	// MaxAge is how long a snapshot is served, and how long a usage is carried from one
	// snapshot to the next. Zero means three times Resolution.
	MaxAge time.Duration
	// IsRunning reports whether the status of a pod shows a container as running. It is called for containers
	// with a working set of zero, which otherwise count as finished. It is optional.
	IsRunning func(ContainerRef) bool
	// Observer is optional.
	Observer Observer
}

// An Observer sees every sample that a Store accepts. Its methods are
// called one at a time with the Store locked, so they must be quick, and may call only Demand.
type Observer interface {
	// Stored reports a node's new Snapshot or Disk; the other may be nil. Both are immutable. A
	// Snapshot repeats a Usage until the kubelet has a newer sample, which UnixMilli identifies.
	// Names share the memory of the kubelet's response, so clone those that are retained.
	Stored(node string, snapshot *Snapshot, disk *Disk)
	// Removed reports that a node has left the cluster.
	Removed(node string)
}

// A Store holds a Record for each node that was added.
type Store struct {
	cfg    Config
	demand demand

	mu      sync.RWMutex // guards the fields below
	nodes   map[string]*Record
	version uint64
}

// A Record is the stored state of one node.
type Record struct {
	Status   v1alpha1.ScrapeStatus
	Snapshot *Snapshot // may be nil
	Disk     *Disk     // may be nil
	// DiskDeferred is when the scraper last chose to keep Disk instead of collecting it again, or zero. The
	// lifetime of Disk then counts from that time.
	DiskDeferred time.Time
}

// New returns an empty Store.
func New(cfg Config) *Store {
	cfg.MaxAge = cmp.Or(cfg.MaxAge, retentionPeriods*cfg.Resolution)
	return &Store{cfg: cfg, demand: demand{begins: notify.NewSignal()}, nodes: map[string]*Record{}}
}

// Version increases with every write. It does not change when samples expire.
func (s *Store) Version() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.version
}

// Snapshot returns a node's usage, or nil if there is none or it has expired.
func (s *Store) Snapshot(node string) *Snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if e := s.nodes[node]; e != nil && e.Snapshot != nil && time.Since(e.Snapshot.Received) <= s.cfg.MaxAge {
		return e.Snapshot
	}
	return nil
}

// Disk returns a node's storage usage, or nil if there is none or it has expired. It calls Demand for
// all nodes.
func (s *Store) Disk(node string) *Disk {
	s.Demand(AllNodes)
	r, _ := s.Record(node)
	return r.Disk
}

// CollectsDisk reports whether storage usage is collected at all.
func (s *Store) CollectsDisk() bool { return s.cfg.DiskResolution > 0 }

// Record returns a node's record, without expired data.
func (s *Store) Record(node string) (Record, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e, ok := s.nodes[node]
	if !ok {
		return Record{}, false
	}
	return s.current(*e), true
}

// Records returns the Record of every node, sorted by name.
func (s *Store) Records() []Record {
	s.mu.RLock()
	records := make([]Record, 0, len(s.nodes))
	for _, e := range s.nodes {
		records = append(records, s.current(*e))
	}
	s.mu.RUnlock()
	slices.SortFunc(records, func(a, b Record) int { return strings.Compare(a.Status.Name, b.Status.Name) })
	return records
}

// current returns r without expired data.
func (s *Store) current(r Record) Record {
	if r.Snapshot != nil && time.Since(r.Snapshot.Received) > s.cfg.MaxAge {
		r.Snapshot = nil
	}
	if r.Snapshot == nil {
		r.Status.Points = 0
	}
	if r.Disk != nil && time.Since(cmp.Or(r.DiskDeferred, r.Disk.Received)) > s.diskAge() {
		r.Disk = nil
	}
	return r
}

// diskAge is how long the content of a Summary is current.
func (s *Store) diskAge() time.Duration {
	return max(retentionPeriods*s.cfg.DiskResolution, s.cfg.MaxAge)
}

// Ready returns nil if at least one node has usage, and otherwise an error that explains why none
// has.
func (s *Store) Ready() error {
	s.mu.RLock()
	var example string
	for name, e := range s.nodes {
		if _, ok := s.current(*e).Snapshot.NodeUsage(); ok {
			s.mu.RUnlock()
			return nil
		}
		if example == "" || name < example {
			example = name
		}
	}
	s.mu.RUnlock()
	if example == "" {
		return errors.New("no metrics to serve: there is no node to scrape")
	}
	return fmt.Errorf("no metrics to serve: %s", s.WhyNoNode(example))
}

// Outage returns the first node by name whose scrapes fail, if no node has usage. Otherwise it returns "".
func (s *Store) Outage() (node string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for name, e := range s.nodes {
		if _, ok := s.current(*e).Snapshot.NodeUsage(); ok {
			return ""
		}
		if e.Status.State == v1alpha1.Failing && (node == "" || name < node) {
			node = name
		}
	}
	return node
}

// WhyNoNode explains why a node has no usage.
func (s *Store) WhyNoNode(node string) string {
	r, known := s.Record(node)
	switch {
	case !known:
		return fmt.Sprintf("node %s is not among the nodes that are scraped", node)
	case r.Status.State == v1alpha1.Skipped:
		return fmt.Sprintf("node %s is skipped: %v", node, r.Status.Failure)
	case r.Status.Failure != nil:
		return fmt.Sprintf("node %s cannot be scraped (%s): %v", node, r.Status.Failure.Reason, r.Status.Failure)
	case r.Snapshot != nil:
		return fmt.Sprintf("node %s: %s", node, r.Snapshot.Node.Gap)
	case r.Status.LastSuccess.IsZero():
		return fmt.Sprintf("node %s has not been scraped yet", node)
	default:
		return fmt.Sprintf("the samples of node %s are older than %s", node, s.cfg.MaxAge)
	}
}

// WhyNoPod explains why a pod on a node has no usage. A user who can read pods may not be allowed
// to read nodes, so only the reason of a node's failure is included.
func (s *Store) WhyNoPod(node, namespace, name string) string {
	r, _ := s.Record(node)
	switch p := r.Snapshot.find(namespace, name); {
	case r.Status.Failure != nil:
		return fmt.Sprintf("node %s is not being scraped (%s); see `holdfast metrics status`", node, r.Status.Failure.Reason)
	case r.Snapshot == nil:
		return s.WhyNoNode(node)
	case p != nil && len(p.Pending) > 0:
		return p.WhyNo(p.Pending[0].Name)
	default:
		return fmt.Sprintf("node %s did not report the pod when it was last scraped, %s ago", node, time.Since(r.Snapshot.Received).Round(time.Second))
	}
}
