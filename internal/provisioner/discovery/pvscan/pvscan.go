// Package pvscan reads a cluster's PersistentVolumes one at a time, and retains only those that the
// caller is looking for. Its memory therefore does not grow with the cluster.
//
// [Shared.Run] performs the scans that other goroutines wait for, and starts no goroutine.
package pvscan

import (
	"context"
	"fmt"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/watchlist"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	// pageSize applies to a server that cannot stream a list.
	pageSize = 500
	// listTimeout is long enough to stream the PersistentVolumes of the largest clusters.
	listTimeout = 5 * time.Minute
)

// A Filter describes the PersistentVolumes to find.
type Filter struct {
	// Selector is a label selector, which the server evaluates. Default: everything.
	Selector string
	// Match is evaluated by the client.
	Match func(*v1.PersistentVolume) bool
}

// LoopConfig returns the configuration of a loop that delivers the matching PersistentVolumes to
// sink, without their managed fields. It sets sink.Keep.
func (f Filter) LoopConfig(client kubernetes.Interface, sink *listwatch.Funcs[*v1.PersistentVolume]) listwatch.Config[*v1.PersistentVolume] {
	sink.Keep = func(pv *v1.PersistentVolume) bool {
		pv.ManagedFields = nil
		return f.Match(pv)
	}
	cfg := LoopConfig(client, sink)
	cfg.LabelSelector = f.Selector
	return cfg
}

// LoopConfig returns the configuration of a loop that delivers all PersistentVolumes to sink.
func LoopConfig(client kubernetes.Interface, sink listwatch.Sink[*v1.PersistentVolume]) listwatch.Config[*v1.PersistentVolume] {
	return listwatch.Config[*v1.PersistentVolume]{
		Source:      listwatch.Typed[*v1.PersistentVolume](client.CoreV1().PersistentVolumes()),
		Sink:        sink,
		Stream:      !watchlist.DoesClientNotSupportWatchListSemantics(client),
		PageSize:    pageSize,
		ListTimeout: listTimeout,
	}
}

// List returns the matching PersistentVolumes, from a consistent read.
func (f Filter) List(ctx context.Context, client kubernetes.Interface) ([]*v1.PersistentVolume, error) {
	var found []*v1.PersistentVolume
	sink := &listwatch.Funcs[*v1.PersistentVolume]{OnReplace: func(pvs []*v1.PersistentVolume) { found = pvs }}
	if err := listwatch.New(f.LoopConfig(client, sink)).List(ctx); err != nil {
		return nil, fmt.Errorf("list PersistentVolumes: %w", err)
	}
	return found, nil
}

// A Shared lets any number of goroutines use the result of one scan. It is safe for concurrent use.
type Shared struct {
	client    kubernetes.Interface
	filter    Filter
	requested notify.Signal

	mu   sync.Mutex // guards the fields below
	last *scan      // running or finished; nil before the first scan and after a failed one
	next *scan      // requested, and not begun; nil if no goroutine needs one
}

// A scan is one list of the PersistentVolumes that match the filter.
type scan struct {
	began time.Time
	done  chan struct{} // closed by Run, after it has set the fields below
	found []*v1.PersistentVolume
	err   error
}

// NewShared returns a Shared. It starts nothing.
func NewShared(client kubernetes.Interface, filter Filter) *Shared {
	return &Shared{client: client, filter: filter, requested: notify.NewSignal()}
}

// Since returns the result of a scan that began at or after t, which must not be modified. If ctx is
// done first, the scan continues, and a later call with the same t joins it.
func (s *Shared) Since(ctx context.Context, t time.Time) ([]*v1.PersistentVolume, error) {
	scan := s.join(t)
	select {
	case <-scan.done:
		return scan.found, scan.err
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for the list of PersistentVolumes: %w", context.Cause(ctx))
	}
}

// join returns the last scan if it began at or after t, and otherwise the next one.
func (s *Shared) join(t time.Time) *scan {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil && !s.last.began.Before(t) {
		return s.last
	}
	if s.next == nil {
		s.next = &scan{done: make(chan struct{})}
		s.requested.Notify()
	}
	return s.next
}

// Run performs the requested scans, one at a time, until ctx is done.
func (s *Shared) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.requested:
		}
		scan := s.begin()
		scan.found, scan.err = s.filter.List(ctx, s.client)
		s.finish(scan)
	}
}

func (s *Shared) begin() *scan {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = s.next
	s.next = nil
	s.last.began = time.Now()
	return s.last
}

func (s *Shared) finish(finished *scan) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if finished.err != nil {
		s.last = nil // A caller that retries must get a new scan, not this error again.
	}
	close(finished.done)
}
