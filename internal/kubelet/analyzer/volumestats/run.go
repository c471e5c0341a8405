package volumestats

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

const (
	// recheckInterval is the polling interval for a volume that is not mounted yet.
	recheckInterval = time.Second
	// cancelFactor is the multiple of Config.Timeout after which a measurement is cancelled.
	cancelFactor = 10
)

var (
	errTimeout = errors.New("measurement timed out")
	errLost    = fmt.Errorf("the volume is not mounted: %w", fs.ErrNotExist)
)

// Run measures volumes until ctx is done. It does not wait for hung measurements.
func (a *Analyzer) Run(ctx context.Context) error {
	if a.off {
		a.cfg.Log.Info("volumeStatsAggPeriod is negative; measuring volumes only for storage limits and disk pressure")
	}
	a.load()

	timer := time.NewTimer(0)
	defer timer.Stop()
	var next time.Time // when schedule must run again
	for {
		select {
		case <-ctx.Done():
			for _, call := range a.inFlight {
				call.cancel()
			}
			// The stats are saved only at shutdown, because each save wakes the disk. After a crash
			// the volumes are measured again.
			a.save()
			return nil
		case r := <-a.done:
			if at := a.handleResult(r); at.Before(next) {
				next = at
			}
		case <-a.wake:
			next = a.schedule(ctx, time.Now())
		case <-timer.C:
			next = a.schedule(ctx, time.Now())
		}
		timer.Reset(time.Until(next))
	}
}

// schedule forgets deleted pods, marks attempts that have timed out and starts those that are due.
// It returns when it must run again.
func (a *Analyzer) schedule(ctx context.Context, now time.Time) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := now.Add(a.cfg.Period)
	runAgainBy := func(at time.Time) {
		if at.Before(next) {
			next = at
		}
	}

	pods := a.cfg.Pods()
	a.forgetLocked(pods)

	for path, call := range a.inFlight {
		deadline := call.started.Add(a.cfg.Timeout)
		switch {
		case call.timedOut: // already marked
		case !now.Before(deadline):
			call.timedOut = true
			a.markTimedOutLocked(path)
		default:
			runAgainBy(deadline)
		}
	}

	for _, pod := range pods {
		if len(pod.Spec.Volumes) == 0 {
			continue
		}
		if !a.off {
			if unmounted := a.updateLocked(pod); unmounted {
				runAgainBy(now.Add(recheckInterval))
			}
		}
		for name, v := range a.mu.pods[pod.UID] {
			switch {
			case v.measuring: // handleResult sets the next due time
			case a.off && !v.requested: // only Refresh causes a measurement
			case !v.requested && now.Before(v.due):
				runAgainBy(v.due)
			case v.path == "": // restored, and not mounted yet
			default:
				v.measuring = true
				v.requested = false
				key := volumeKey{pod.UID, name}
				if a.inFlight[v.path] == nil { // otherwise the volume shares another pod's attempt
					a.startLocked(ctx, key, v.path)
					runAgainBy(now.Add(a.cfg.Timeout))
				}
				a.inFlight[v.path].volumes = append(a.inFlight[v.path].volumes, key)
			}
		}
	}
	return next
}

// updateLocked records the paths of a pod's volumes and reports whether any is not mounted yet.
func (a *Analyzer) updateLocked(pod *v1.Pod) (unmounted bool) {
	known := a.mu.pods[pod.UID]
	if known == nil {
		known = map[string]*volume{}
		a.mu.pods[pod.UID] = known
	}
	if allHavePaths(pod, known) {
		return false
	}

	mounted := a.cfg.Paths.Paths(pod.UID)
	for _, spec := range podvolumes.Used(pod) {
		if podvolumes.ByRuntime(spec) {
			continue
		}
		path, ok := mounted[spec.Name]
		if !ok {
			unmounted = true
			continue
		}

		v := known[spec.Name]
		if v == nil {
			v = &volume{}
			known[spec.Name] = v
		}
		if v.path != path {
			v.path = path
			v.slot = slotOf(pod, spec)
			v.measuring = false // handleResult drops the result for the old path
		}
	}
	return unmounted
}

// allHavePaths reports whether known has a path for every volume that the kubelet mounts for the pod.
// A volume whose stats were restored from the disk starts without a path.
func allHavePaths(pod *v1.Pod, known map[string]*volume) bool {
	for _, spec := range podvolumes.Used(pod) {
		if podvolumes.ByRuntime(spec) {
			continue
		}
		v := known[spec.Name]
		if v == nil || v.path == "" {
			return false
		}
	}
	return true
}

// forgetLocked drops the stats of every pod that is not in pods.
func (a *Analyzer) forgetLocked(pods []*v1.Pod) {
	if len(pods) == 0 && len(a.mu.pods) == 0 {
		return
	}
	desired := make(map[types.UID]struct{}, len(pods))
	for _, pod := range pods {
		desired[pod.UID] = struct{}{}
	}

	for uid, volumes := range a.mu.pods {
		if _, ok := desired[uid]; ok {
			continue
		}
		// The pod list is empty until the sources have synced, so restored entries are retained
		// until they get a path or expire.
		forget := len(volumes) == 0
		for _, v := range volumes {
			expired := time.Since(v.measured) > retentionPeriods*a.cfg.Period
			if v.path != "" || expired {
				forget = true
			}
		}
		if forget {
			for _, v := range volumes {
				v.attempts++ // releases callers of Refresh
			}
			delete(a.mu.pods, uid)
			a.changed = true
			a.broadcastLocked()
		}
	}
}

// startLocked measures a volume in a goroutine that is never waited for, because the call may never
// return.
func (a *Analyzer) startLocked(ctx context.Context, key volumeKey, path string) {
	measureCtx, cancel := context.WithTimeout(ctx, cancelFactor*a.cfg.Timeout)
	a.inFlight[path] = &attempt{cancel: cancel, started: time.Now()}
	go func() {
		defer cancel()
		started := time.Now()
		usage, err := a.measure(measureCtx, key, path)
		select {
		case a.done <- result{path, usage, err, time.Since(started)}:
		case <-ctx.Done(): // Run has returned
		}
	}()
}

// measure measures a volume only while it is mounted, because its mount point would look like an empty volume.
func (a *Analyzer) measure(ctx context.Context, key volumeKey, path string) (podvolumes.Usage, error) {
	if a.cfg.Paths.IsLost(key.uid, key.name) {
		return podvolumes.Usage{}, errLost
	}
	usage, err := a.cfg.Measurer.Measure(ctx, path)
	if a.cfg.Paths.IsLost(key.uid, key.name) { // A walk may have waited for its turn.
		return podvolumes.Usage{}, errLost
	}
	return usage, err
}

// markTimedOutLocked fails the in-flight measurements of the volumes at path.
func (a *Analyzer) markTimedOutLocked(path string) {
	for uid, volumes := range a.mu.pods {
		for name, v := range volumes {
			if v.path == path && v.measuring {
				v.attempts++
				a.failLocked(uid, name, v, errTimeout)
			}
		}
	}
	a.broadcastLocked()
}

// broadcastLocked wakes the callers of Refresh.
func (a *Analyzer) broadcastLocked() {
	close(a.mu.finished)
	a.mu.finished = make(chan struct{})
}

// failLocked records a failed attempt. It logs the first of a series of failures, unless the volume
// is merely gone or has no usage.
func (a *Analyzer) failLocked(uid types.UID, name string, v *volume, err error) {
	silent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, podvolumes.ErrNoUsage)
	if v.failed == nil && !silent {
		a.cfg.Log.Warn("cannot measure volume; keeping its last stats", "podUID", uid, "volume", name, "err", err)
	}
	v.failed = err
}

// handleResult records the result of an attempt for all volumes that share it. It returns the latest time
// at which schedule must run again.
func (a *Analyzer) handleResult(r result) time.Time {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	next := now.Add(a.cfg.Period)
	for _, key := range a.inFlight[r.path].volumes {
		if v := a.mu.pods[key.uid][key.name]; v != nil && v.path == r.path { // otherwise the volume is gone
			a.recordLocked(key, v, r, now)
			next = earlier(next, v.due)
		}
	}
	delete(a.inFlight, r.path)
	return next
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// recordLocked stores the result of an attempt in v, sets when v is due again, and wakes the callers
// of Refresh.
func (a *Analyzer) recordLocked(key volumeKey, v *volume, r result, now time.Time) {
	defer a.broadcastLocked()
	v.measuring = false
	v.took = a.cost(r)
	v.finished = now
	v.attempts++
	v.due = nextAt(v.slot, now, v.took, a.cfg.Period)
	if r.err != nil {
		a.failLocked(key.uid, key.name, v, r.err)
		return
	}

	if v.failed != nil {
		a.cfg.Log.Info("volume measurement recovered", "podUID", key.uid, "volume", key.name)
	}
	abnormal := ptr.Deref(r.usage.Abnormal, "")
	if abnormal != "" && abnormal != ptr.Deref(v.usage.Abnormal, "") {
		a.reportAbnormal(key.uid, key.name, abnormal)
	}

	v.usage = r.usage
	v.measured = now
	v.failed = nil
	a.changed = true
	a.durations.WithLabelValues(metricSource(r.usage)).Observe(r.took.Seconds())
}

// reportAbnormal logs a new or changed abnormal volume condition and emits upstream's event for it.
func (a *Analyzer) reportAbnormal(uid types.UID, name, why string) {
	a.cfg.Log.Warn("CSI driver reports an abnormal volume condition", "podUID", uid, "volume", name, "detail", why)
	if a.cfg.Events == nil {
		return
	}
	for _, pod := range a.cfg.Pods() {
		if pod.UID == uid {
			a.cfg.Events.Eventf(pod, v1.EventTypeWarning, reason.VolumeConditionAbnormal, "Volume %s: %s", name, why)
		}
	}
}

// cost returns how much work an attempt did, for use with idleFactor. Only directory walks count.
// Any other slow attempt was blocked on a device or a server, and so was an attempt that outlived its
// cancellation.
func (a *Analyzer) cost(r result) time.Duration {
	finishedWalk := r.err == nil && r.usage.Method == podvolumes.ByWalk
	isWalk := finishedWalk || errors.Is(r.err, context.DeadlineExceeded)
	outlivedCancellation := r.took > (cancelFactor+1)*a.cfg.Timeout
	if !isWalk || outlivedCancellation {
		return 0
	}
	return r.took
}

// metricSource returns the metric_source label of upstream's metric for a measurement.
func metricSource(u podvolumes.Usage) string {
	switch u.Method {
	case podvolumes.ByQuota:
		return "fsquota"
	case podvolumes.ByFilesystem:
		return "statfs"
	case podvolumes.ByDevice:
		return "block"
	case podvolumes.ByWalk:
		return "du"
	default:
		return u.Driver
	}
}
