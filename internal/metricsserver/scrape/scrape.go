// Package scrape schedules the scrapes of all nodes and stores their results.
//
// There are no rounds. Each node has its own phase in the period, derived from a hash of its name,
// and each scrape publishes its result independently, so a hung kubelet delays no other node.
//
// Scraper.Run is the scheduler, woken by a timer, a reader, Set and Remove. It starts one
// goroutine per visit, at most one per node, which alone uses that node's connection. It waits for
// them when its context is done. EventRecorder.Run sends events and starts no goroutines. A
// Scraper's methods are safe for concurrent use.
package scrape

import (
	"container/heap"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	// stuckPeriods is the number of periods without a dispatch after which the scheduler counts as
	// stuck.
	stuckPeriods = 3
	// visitsPerDispatch is how many visits start during startup before the scheduler yields to
	// those in flight. When CPU is scarce, nodes then wait in the queue instead of in thousands of
	// handshakes that would all time out. Unlike a concurrency limit, this never makes a node wait
	// for a hung kubelet. Later visits are not paced, or busy API clients would starve them.
	visitsPerDispatch = 4
)

// client fetches from kubelets. Calls for one node are never concurrent.
type client interface {
	// Usage either fails or calls use, with a report that is valid during that call.
	Usage(ctx context.Context, t *store.Target, use func(*store.Report)) error
	// Summary returns the storage usage, and a report that has only details.
	Summary(context.Context, *store.Target) (*store.Disk, *store.Report, error)
	// Disconnect frees a node's state. Forget does the same for a deleted node.
	Disconnect(node string)
	Forget(node string)
}

// Config configures a Scraper. Store, Client, Resolution, Timeout, Registerer and Log are required.
type Config struct {
	Store  *store.Store
	Client client
	// Resolution is the scrape period.
	Resolution time.Duration
	// Readers, if not nil, reduces the scrapes to one in IdlePeriod while no client reads the store. It
	// is for a single node, since the first visit that ends releases the readers.
	Readers *notify.Readers
	// DiskResolution is the period for storage, rounded to a multiple of Resolution; 0 disables it.
	// Where that takes a Summary, it applies only while there is demand (see store.Store.Demand), and
	// the Summary of a node with steady volumes may be deferred (see steady.go).
	DiskResolution time.Duration
	// AlwaysDemand applies DiskResolution without demand too.
	AlwaysDemand bool
	// Timeout limits one request.
	Timeout time.Duration
	// HasPods reports whether any pod is running on a node; nil means that none is.
	HasPods func(node string) bool
	// MayHaveClaims reports whether a pod on a node may use a claim; nil means that this is not known.
	MayHaveClaims func(node string) bool
	// CoversClaims reports whether disk has the volumes of every pod on a node that uses a claim; nil means
	// that this is not known.
	CoversClaims func(node string, disk *store.Disk) bool
	// Event records an event about a node. It must not block.
	Event      func(t *store.Target, eventType, reason, message string)
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Scraper scrapes a set of nodes.
type Scraper struct {
	cfg          Config
	metrics      *metrics
	wake         notify.Signal
	lastDispatch atomic.Pointer[time.Time]
	firstSuccess atomic.Pointer[time.Time]
	// These warnings concern the configuration, so they are throttled across all nodes.
	insecureWarning, diskWarning throttle

	mu      sync.Mutex // guards the fields below, and those of each node
	nodes   map[string]*node
	waiting queue // the nodes without a visit in flight
	startup startup
	slowest time.Duration // the duration of the slowest scrape in this period
}

// node is the scheduling state of one node.
type node struct {
	name    string
	index   int           // the position in Scraper.waiting
	target  *store.Target // nil once it is removed
	due     time.Time
	cancel  context.CancelFunc // cancels the visit in flight; nil if there is none
	carried carriedState
}

// New returns a Scraper without nodes, and registers its metrics.
func New(cfg Config) *Scraper {
	if cfg.HasPods == nil {
		cfg.HasPods = func(string) bool { return false }
	}
	if cfg.MayHaveClaims == nil {
		cfg.MayHaveClaims = func(string) bool { return true }
	}
	if cfg.CoversClaims == nil {
		cfg.CoversClaims = func(string, *store.Disk) bool { return false }
	}
	if cfg.Event == nil {
		cfg.Event = func(*store.Target, string, string, string) {}
	}
	return &Scraper{
		cfg:     cfg,
		metrics: newMetrics(&cfg),
		wake:    notify.NewSignal(),
		nodes:   map[string]*node{},
		startup: startup{period: cfg.Resolution},
	}
}

// Set adds a node or updates it.
func (s *Scraper) Set(t store.Target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.nodes[t.Name]
	if n == nil {
		n = &node{name: t.Name}
		s.nodes[t.Name] = n
	}
	old := n.target
	n.target = &t
	switch {
	case old == nil || old.UID != t.UID || old.Skip != t.Skip:
		s.resetLocked(t.Name, n)
		s.cfg.Store.Add(&t)
	case old.SameEndpoint(&t) && (old.Ready || !t.Ready):
		// Only a node that has a new endpoint, or has just become ready, is scraped early.
		return
	}
	s.dueByLocked(n, s.scheduleLocked().first(t.Name, time.Now()))
}

// Remove immediately drops a node with its samples and series.
func (s *Scraper) Remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := s.nodes[name]; n != nil {
		n.target = nil
		s.resetLocked(name, n)
		s.cfg.Store.Remove(name)
		s.dueByLocked(n, s.scheduleLocked().roundUp(time.Now()))
	}
}

func (s *Scraper) scheduleLocked() schedule { return schedule{s.cfg.Resolution, len(s.nodes)} }

// resetLocked discards a node's carried state and cancels any visit in flight.
func (s *Scraper) resetLocked(name string, n *node) {
	if n.cancel != nil {
		n.cancel()
	}
	n.carried = carriedState{}
	s.metrics.forget(name)
}

// dueByLocked schedules a node's visit no later than due.
func (s *Scraper) dueByLocked(n *node, due time.Time) {
	if n.due.IsZero() || due.Before(n.due) {
		n.due = due
	}
	switch {
	case n.cancel != nil:
		return // A visit is in flight, and finish will queue the node.
	case s.waiting.has(n):
		heap.Fix(&s.waiting, n.index)
	default:
		heap.Push(&s.waiting, n)
	}
	if s.waiting[0] == n {
		s.wake.Notify()
	}
}

// Run scrapes until ctx is done, and then closes every connection.
func (s *Scraper) Run(ctx context.Context) error {
	var visits sync.WaitGroup
	defer s.disconnectAll()
	defer visits.Wait()
	period := time.NewTicker(s.cfg.Resolution)
	defer period.Stop()
	for {
		next := s.dispatch(ctx, &visits)
		if !next.After(time.Now()) {
			runtime.Gosched() // see visitsPerDispatch
		}
		select {
		case <-time.After(time.Until(next)):
		case <-s.wake:
		case <-s.cfg.Readers.Waiting():
			s.scrapeNow()
		case <-s.cfg.Store.DemandBegins():
			s.fetchSummaries()
		case <-period.C:
			s.endPeriod()
		case <-ctx.Done():
			return nil
		}
	}
}

// scrapeNow makes all nodes due.
func (s *Scraper) scrapeNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.nodes {
		s.dueByLocked(n, time.Now())
	}
}

// dispatch starts the visits that are due, and returns when the next one is.
func (s *Scraper) dispatch(ctx context.Context, visits *sync.WaitGroup) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.lastDispatch.Store(&now)
	for started := 0; len(s.waiting) > 0; started++ {
		due := s.waiting[0].due
		mustYield := started >= visitsPerDispatch && s.startup.includes(due)
		if due.After(now) || mustYield {
			return due
		}
		n := heap.Pop(&s.waiting).(*node)
		s.startup.recordVisit(n.due, now)
		visitCtx, cancel := context.WithCancel(ctx)
		v := &visit{Scraper: s, schedule: s.scheduleLocked(), name: n.name, target: n.target, carriedState: n.carried, due: n.due, start: now}
		v.skipDisk = s.startup.behind(s.waiting, now)
		n.cancel = cancel
		n.due = time.Time{}
		visits.Go(func() {
			next := v.run(visitCtx)
			s.finish(visitCtx, n, v, next)
		})
	}
	return now.Add(s.cfg.Resolution)
}

// finish ends a visit. It queues the node for the time next, or deletes the node if the visit was the cleanup
// after its removal.
func (s *Scraper) finish(ctx context.Context, n *node, v *visit, next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() == nil {
		n.carried = v.carriedState
	}
	n.cancel()
	n.cancel = nil
	if v.target == nil && n.target == nil {
		delete(s.nodes, v.name)
		return
	}
	s.dueByLocked(n, next)
}

// endPeriod reports the slowest scrape as the period's duration, just as upstream's round lasts as
// long as its slowest node.
func (s *Scraper) endPeriod() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.metrics.tick.Observe(s.slowest.Seconds())
	s.slowest = 0
}

func (s *Scraper) disconnectAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.nodes {
		s.cfg.Client.Disconnect(name)
	}
}

// Live fails if the scheduler is stuck. No kubelet can cause that.
func (s *Scraper) Live() error {
	if last := s.lastDispatch.Load(); last != nil && time.Since(*last) > stuckPeriods*s.cfg.Resolution {
		return fmt.Errorf("metric collection didn't finish on time: the scheduler last ran %s ago", time.Since(*last).Round(time.Second))
	}
	return nil
}

// FirstSuccess returns when a node was first scraped successfully, or the zero time.
func (s *Scraper) FirstSuccess() time.Time {
	if first := s.firstSuccess.Load(); first != nil {
		return *first
	}
	return time.Time{}
}

// Ready fails while no node has usage. During the first period it also waits for all responsive
// nodes, so that a new replica does not serve half a cluster.
func (s *Scraper) Ready() error {
	if err := s.cfg.Store.Ready(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.startup.over && s.startup.inProgress(s.waiting, time.Now()) {
		missing := 0
		for name := range s.nodes {
			r, known := s.cfg.Store.Record(name)
			_, hasUsage := r.Snapshot.NodeUsage()
			isResponsive := known && r.Status.Failure == nil
			if isResponsive && !hasUsage {
				missing++
			}
		}
		if missing > 0 {
			return fmt.Errorf("%d of %d nodes have not been sampled twice yet", missing, len(s.nodes))
		}
	}
	s.startup.over = true
	return nil
}
