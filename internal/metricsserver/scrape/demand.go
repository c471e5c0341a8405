package scrape

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// storageWait is how long after the beginning of demand a request waits for Summaries. A hung kubelet
	// therefore delays only the first requests.
	storageWait = 15 * time.Second
	storagePoll = 100 * time.Millisecond
)

// AwaitStorage creates demand for the storage usage and details of the nodes in a scope; see
// [store.Store.Demand]. If there was none, it waits until they have been collected.
func (s *Scraper) AwaitStorage(ctx context.Context, scope store.Scope) {
	s.cfg.Store.Demand(scope)
	ctx, cancel := context.WithDeadline(ctx, s.cfg.Store.DemandedSince(scope).Add(storageWait))
	defer cancel()
	isAwaited := func(r store.Record) bool { return s.awaitsSummary(r) && s.scopeOf(r.Status.Name) <= scope }
	for ctx.Err() == nil && slices.ContainsFunc(s.cfg.Store.Records(), isAwaited) {
		retry.Sleep(ctx, storagePoll)
	}
}

// awaitsSummary reports whether a node's next visit can be expected to add its storage usage, if there is
// demand for it.
func (s *Scraper) awaitsSummary(r store.Record) bool {
	_, hasUsage := r.Snapshot.NodeUsage()
	isMissing := r.Disk == nil && r.Status.DiskFailure == nil
	return s.cfg.DiskResolution > 0 && hasUsage && r.Status.State == v1alpha1.OK && (isMissing || s.needsDeferredSummary(r))
}

// needsDeferredSummary reports whether a node's Summary was deferred, and a client now reads more than volumes.
func (s *Scraper) needsDeferredSummary(r store.Record) bool {
	return !r.DiskDeferred.IsZero() && r.Status.DiskFailure == nil && s.demands(store.AllNodes)
}

// fetchSummaries visits the demanded nodes without storage usage ahead of their slots.
func (s *Scraper) fetchSummaries() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for name, n := range s.nodes {
		if r, _ := s.cfg.Store.Record(name); s.awaitsSummary(r) && s.hasDemand(name) {
			s.dueByLocked(n, s.scheduleLocked().soon(name, now))
		}
	}
}

func (s *Scraper) hasDemand(node string) bool { return s.demands(s.scopeOf(node)) }

func (s *Scraper) demands(scope store.Scope) bool {
	return s.cfg.AlwaysDemand || time.Since(s.cfg.Store.Demanded(scope)) < store.DemandPeriod
}

// scopeOf returns the narrowest scope that includes a node.
func (s *Scraper) scopeOf(node string) store.Scope {
	if s.cfg.MayHaveClaims(node) {
		return store.NodesWithClaims
	}
	return store.AllNodes
}
