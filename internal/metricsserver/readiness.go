package metricsserver

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

const (
	// warmUpPeriods is how many scrape periods readiness waits: for usage after the first successful scrape,
	// and for an unavailable metrics API to return. That is enough for another replica to restart.
	warmUpPeriods = 2
	// probesPerPeriod is how often a replica without a successful scrape probes the metrics API.
	probesPerPeriod = 2
	probeTimeout    = 10 * time.Second
	// probePath is routed by upstream's manifests too, and every authenticated client may read it.
	probePath = "/apis/metrics.k8s.io/v1beta1"
)

// Probes are public, so these errors name no node.
var (
	errWarmingUp    = errors.New("no metrics to serve: waiting for two samples of each node, for two periods at most")
	errNeverScraped = errors.New("no node has been scraped (see the log): waiting for a successful scrape, or for the metrics API to be unavailable for two periods")
)

// scraperState is the part of a scrape.Scraper that readiness depends on.
type scraperState interface {
	FirstSuccess() time.Time
	Ready() error
}

// A readiness decides when a new replica becomes ready. The replica then remains ready.
//
// A replica that has never scraped a node stays unready, so that a rollout with a wrong flag does not replace
// the replicas that work. The exception is a replica without which the metrics API is unavailable. That would
// break discovery, the deletion of namespaces, and the scrape status that explains the problem.
type readiness struct {
	scraper scraperState
	api     apiclient.Client
	period  time.Duration
	log     *slog.Logger
	ready   atomic.Bool
}

// Check returns an error until the replica is ready. It is safe for concurrent use.
func (r *readiness) Check() error {
	if r.ready.Load() {
		return nil
	}
	first := r.scraper.FirstSuccess()
	if first.IsZero() {
		return errNeverScraped
	}
	if r.scraper.Ready() != nil && time.Since(first) < warmUpPeriods*r.period {
		return errWarmingUp
	}
	r.ready.Store(true)
	return nil
}

// Run blocks until ctx is done. It sends requests only while no scrape has succeeded.
func (r *readiness) Run(ctx context.Context) error {
	if r.awaitOutage(ctx) {
		r.log.Warn("no node can be scraped; reporting ready because no other replica serves the metrics API")
		r.ready.Store(true)
	}
	<-ctx.Done()
	return nil
}

// awaitOutage returns true once the metrics API has been unavailable for warmUpPeriods. It returns false
// after a successful scrape, or when ctx is done.
func (r *readiness) awaitOutage(ctx context.Context) bool {
	for failures := 0; failures < warmUpPeriods*probesPerPeriod; {
		if !retry.Sleep(ctx, r.period/probesPerPeriod) || !r.scraper.FirstSuccess().IsZero() {
			return false
		}
		if r.apiIsUnavailable(ctx) {
			failures++
		} else {
			failures = 0
		}
	}
	return true
}

// apiIsUnavailable reports whether the API server cannot forward requests for the metrics API. It forwards
// none to an unready replica, so a success comes from another replica.
func (r *readiness) apiIsUnavailable(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	code, err := r.api.StatusCode(ctx, probePath)
	if err != nil {
		// An API server that is down reveals nothing about the other replicas.
		r.log.Debug("cannot probe the metrics API", "err", err)
		return false
	}
	// A cluster that forbids discovery hides the other replicas for ever, so a 403 counts as unavailable too.
	return code != http.StatusOK && code != http.StatusTooManyRequests
}
