package scrape

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Event reasons.
const (
	reasonFailed    = "FailedToScrape"
	reasonRecovered = "ScrapeRecovered"
)

const (
	// startGrace is how long a new node's failures count as Waiting instead of Failing.
	startGrace = time.Minute
	// diskDeniedBackoff is the retry delay for a kubelet that denies or lacks the Summary API.
	diskDeniedBackoff = 5 * time.Minute
	// warningPeriod is how often a warning about the configuration is repeated.
	warningPeriod = time.Hour
	// nodeWarningPeriod is the shortest time between two warnings about one node.
	nodeWarningPeriod = 10 * time.Minute
)

// carriedState is the state that one visit passes to the next.
type carriedState struct {
	// failures counts the consecutive failed scrapes.
	failures int
	// diskDue is when storage usage is next collected. Zero means as soon as the node has usage.
	diskDue time.Time
	// volumes are those of the last Summary.
	volumes volumeTrends
	// idleScrapeDue is when a scrape is due even if no client reads. It is zero if no scrape may be skipped.
	idleScrapeDue time.Time
	// emptyReports counts the consecutive reports that had no containers while pods were running.
	emptyReports int

	// The last logged values, and the time of the last warning.
	state           v1alpha1.ScrapeState
	reason, warning v1alpha1.Reason
	warned          time.Time
}

// A visit is one scheduled run for one node: a scrape, or the cleanup after its removal.
type visit struct {
	*Scraper
	carriedState
	schedule   schedule
	name       string
	target     *store.Target // nil if the node was removed
	due, start time.Time
	// skipDisk is set while the startup is behind schedule. The visit then skips the Summary, which costs
	// several times as much as usage.
	skipDisk bool
}

// run performs the visit, unless no client would see its result. It returns when the node is next due.
func (v *visit) run(ctx context.Context) time.Time {
	if v.start.Before(v.idleScrapeDue) && v.cfg.Readers.Skip() {
		return v.idleScrapeDue
	}
	defer v.cfg.Readers.Updated()
	v.idleScrapeDue = time.Time{}
	next := v.scrape(ctx)
	_, hasUsage := v.cfg.Store.Snapshot(v.name).NodeUsage()
	maySkipScrapes := v.cfg.Readers != nil && v.failures == 0 && hasUsage
	if !maySkipScrapes {
		return next
	}
	v.idleScrapeDue = idleScrape(v.start)
	if expiry := v.schedule.expiry(v.start); expiry.Before(v.idleScrapeDue) {
		return expiry
	}
	return v.idleScrapeDue
}

// scrape scrapes the node, unless the node is removed or excluded. It returns when the node is next due if no
// scrape is skipped.
func (v *visit) scrape(ctx context.Context) time.Time {
	next := v.schedule.regular(v.name, v.start)
	if v.target == nil {
		v.cfg.Client.Forget(v.name)
		return next
	}
	if v.target.Skip != "" {
		v.cfg.Client.Disconnect(v.name)
		return next
	}

	before, _ := v.cfg.Store.Record(v.name)
	if before.Status.DiskFailure != nil && !v.hasDemand(v.name) {
		// Without demand no Summary is requested, so the failure would outlast its cause.
		before.Status.DiskFailure = nil
		v.diskDue = time.Time{}
	}
	record := v.scrapeUsage(ctx, before.Status)
	if !v.publish(ctx, record, true) {
		return next
	}
	v.announce(&record.Status)
	switch {
	case record.Snapshot == nil:
		return v.schedule.afterFailure(v.name, time.Now(), v.failures, v.target.Ready)
	case before.Snapshot == nil:
		return v.schedule.second(v.due, record.Snapshot.Received)
	case !v.summaryIsDue(before):
		// The visit is complete.
	case v.mayDeferSummary(before):
		v.scheduleDisk()
		v.publish(ctx, store.Record{Status: record.Status, DiskDeferred: v.start}, false)
	default:
		v.publish(ctx, v.scrapeSummary(ctx, record), false)
	}
	return next
}

func (v *visit) diskIsDue() bool { return v.cfg.DiskResolution > 0 && !v.start.Before(v.diskDue) }

// summaryIsDue reports whether to fetch the Summary for the node's storage usage and details. It is never true
// for a node whose reports include storage, because such a report advances diskDue.
func (v *visit) summaryIsDue(last store.Record) bool {
	return (v.diskIsDue() || v.needsDeferredSummary(last)) && !v.skipDisk && v.hasDemand(v.name)
}

// scheduleDisk sets when storage is next collected. That is half a period early, because visits do not start
// exactly on time.
func (v *visit) scheduleDisk() {
	v.diskDue = v.start.Add(max(v.cfg.DiskResolution-v.cfg.Resolution/2, time.Nanosecond))
}

func (v *visit) scrapeUsage(ctx context.Context, status v1alpha1.ScrapeStatus) store.Record {
	ctx, cancel := context.WithTimeout(ctx, v.cfg.Timeout)
	defer cancel()
	var (
		snapshot *store.Snapshot
		disk     *store.Disk
		emptyErr error
	)
	err := v.cfg.Client.Usage(ctx, v.target, func(report *store.Report) {
		if emptyErr = v.checkEmpty(report); emptyErr != nil {
			return
		}
		snapshot = v.cfg.Store.Next(v.target, report)
		status.URL = report.URL
		status.Trust = report.Trust
		status.Warning = cmp.Or(v.noContainers(report), report.Warning, overCapacity(v.target, snapshot), clockSkew(report, v.start, snapshot.Received))
		if report.Disk != nil && v.diskIsDue() {
			disk = report.Disk()
			status.DiskFailure = nil
			v.scheduleDisk()
		}
	})
	status.LastScrape = v.start
	status.Duration.Duration = time.Since(v.start)
	if err = cmp.Or(err, emptyErr); err != nil {
		v.failures++
		status.State = v1alpha1.Failing
		status.Failures = v.failures
		status.Failure = asFailure(err)
		status.Warning = nil
		if !v.target.Ready || v.start.Sub(v.target.Created) < startGrace {
			status.State = v1alpha1.Waiting
		}
		return store.Record{Status: status}
	}
	v.failures = 0
	v.firstSuccess.CompareAndSwap(nil, new(snapshot.Received))
	nodes, containers := snapshot.Points()
	status.State = v1alpha1.OK
	status.Failures = 0
	status.Failure = nil
	status.LastSuccess = snapshot.Received
	status.Points = nodes + containers
	return store.Record{Status: status, Snapshot: snapshot, Disk: disk}
}

// scrapeSummary completes the record of a successful scrape.
func (v *visit) scrapeSummary(ctx context.Context, usage store.Record) store.Record {
	ctx, cancel := context.WithTimeout(ctx, v.cfg.Timeout)
	defer cancel()
	disk, details, err := v.cfg.Client.Summary(ctx, v.target)
	v.scheduleDisk()
	status := usage.Status
	if err == nil {
		status.DiskFailure = nil
		v.volumes = v.volumes.next(disk)
		return store.Record{Status: status, Snapshot: v.cfg.Store.WithDetails(usage.Snapshot, details), Disk: disk}
	}
	status.DiskFailure = asFailure(err)
	if reason := status.DiskFailure.Reason; reason == v1alpha1.Forbidden || reason == v1alpha1.NotFound {
		v.diskDue = v.start.Add(max(diskDeniedBackoff, v.cfg.DiskResolution))
		if v.diskWarning.allow() {
			v.cfg.Log.Warn("volumes and ephemeral storage are not collected", "node", v.name, "err", err)
		}
	}
	return store.Record{Status: status}
}

// publish stores a record and, if count is set, updates the request metrics. It returns false if
// the visit was canceled. Cancellation takes the same lock, so a removed node cannot regain its
// series.
func (v *visit) publish(ctx context.Context, r store.Record, count bool) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	v.cfg.Store.Put(r)
	if count {
		v.metrics.observe(&r.Status)
		v.slowest = max(v.slowest, r.Status.Duration.Duration)
	}
	return true
}

// announce logs state changes and records them as events.
func (v *visit) announce(status *v1alpha1.ScrapeStatus) {
	if status.Trust == v1alpha1.Insecure && v.insecureWarning.allow() {
		v.cfg.Log.Warn("kubelets are not verified, so a network attacker can forge metrics and steal any token sent; --kubelet-pin-dir works with self-signed certificates")
	}
	switch warning := reasonOf(status.Warning); {
	case status.State != v1alpha1.OK || warning == v.warning:
		// There is no new warning.
	case warning == "":
		v.warning = ""
	case v.start.Sub(v.warned) >= nodeWarningPeriod:
		v.warning = warning
		v.warned = v.start
		v.cfg.Log.Warn("node is scraped, with a problem", "node", v.name, "reason", warning, "err", status.Warning)
		v.cfg.Event(v.target, corev1.EventTypeWarning, string(warning), status.Warning.Error())
	}
	switch reason := reasonOf(status.Failure); {
	case status.State == v.state && reason == v.reason:
		// Nothing has changed.
	case status.State == v1alpha1.Failing:
		v.cfg.Log.Warn("node cannot be scraped", "node", v.name, "reason", reason, "err", status.Failure)
		v.cfg.Event(v.target, corev1.EventTypeWarning, reasonFailed, fmt.Sprintf("%s: %v", reason, status.Failure))
	case status.State == v1alpha1.Waiting:
		v.cfg.Log.Info("waiting for a node that is new or not ready", "node", v.name, "reason", reason, "err", status.Failure)
	case v.state == v1alpha1.Failing:
		v.cfg.Log.Info("node is scraped again", "node", v.name)
		v.cfg.Event(v.target, corev1.EventTypeNormal, reasonRecovered, "The metrics server scrapes the node again")
	}
	v.state = status.State
	v.reason = reasonOf(status.Failure)
}

func asFailure(err error) *v1alpha1.Failure {
	if f, ok := errors.AsType[*v1alpha1.Failure](err); ok {
		return f
	}
	return &v1alpha1.Failure{Reason: v1alpha1.Unreachable, Message: err.Error()}
}

func reasonOf(f *v1alpha1.Failure) v1alpha1.Reason {
	if f == nil {
		return ""
	}
	return f.Reason
}

// A throttle allows an action once per warningPeriod.
type throttle struct {
	mu   sync.Mutex
	last time.Time
}

func (t *throttle) allow() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.last) < warningPeriod {
		return false
	}
	t.last = time.Now()
	return true
}
