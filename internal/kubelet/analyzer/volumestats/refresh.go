package volumestats

import (
	"context"
	"errors"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Refresh measures the disk-backed emptyDirs of pods whose last attempt is older than age. It
// returns when the measurements have finished or failed, or when ctx is done; measurements still in
// flight then continue. Slow volumes are measured at most a tenth of the time, regardless of age.
func (a *Analyzer) Refresh(ctx context.Context, age time.Duration, pods ...*v1.Pod) {
	a.refresh(ctx, pods, func(spec *v1.Volume, v *volume) bool {
		return podvolumes.OnDisk(spec) && v.hasRested(age)
	})
}

// RefreshSince is like Refresh, but measures the emptyDirs whose stats may miss a write before t, however
// slow they are.
func (a *Analyzer) RefreshSince(ctx context.Context, t time.Time, pods ...*v1.Pod) {
	a.refresh(ctx, pods, func(spec *v1.Volume, v *volume) bool {
		return podvolumes.OnDisk(spec) && v.predates(t)
	})
}

// RefreshPersistent is like RefreshSince, for the claims and hostPath volumes that are directories. No eviction
// depends on these volumes, so they are measured at most a tenth of the time.
func (a *Analyzer) RefreshPersistent(ctx context.Context, t time.Time, pods ...*v1.Pod) {
	if a.cfg.ExpireWalks != nil {
		a.cfg.ExpireWalks(t)
	}
	a.refresh(ctx, pods, func(spec *v1.Volume, v *volume) bool {
		persistent := spec.PersistentVolumeClaim != nil || spec.Ephemeral != nil || spec.HostPath != nil
		directory := v.usage.Method == podvolumes.ByWalk || v.usage.Method == podvolumes.ByQuota
		return persistent && directory && v.predates(t) && v.hasRested(0)
	})
}

// hasRested reports whether the last attempt is older than age, and than the interval of a slow volume.
func (v *volume) hasRested(age time.Duration) bool {
	return time.Since(latest(v.finished, v.measured)) > max(age, idleFactor*v.took)
}

// predates reports whether the stats may miss a write before t. It is false for a volume that cannot be measured.
func (v *volume) predates(t time.Time) bool {
	last := podvolumes.Measurement{Usage: v.usage, Time: v.measured}
	return v.failed == nil && last.AsOf().Before(t)
}

// refresh measures the volumes that are due, and waits for them. due is called with the lock held.
func (a *Analyzer) refresh(ctx context.Context, pods []*v1.Pod, due func(*v1.Volume, *volume) bool) {
	waiting, finished := a.request(pods, due)
	for len(waiting) > 0 {
		a.wake.Notify()
		select {
		case <-ctx.Done():
			return
		case <-finished:
		}
		waiting, finished = a.stillWaiting(waiting)
	}
}

// request marks the volumes to measure. It returns them with their current attempt counts, and a
// channel that is closed when the next attempt finishes.
func (a *Analyzer) request(pods []*v1.Pod, due func(*v1.Volume, *volume) bool) (map[*volume]int, chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	waiting := map[*volume]int{}
	for _, pod := range pods {
		_ = a.updateLocked(pod) // a volume that is not mounted yet uses no space
		for i := range pod.Spec.Volumes {
			v := a.mu.pods[pod.UID][pod.Spec.Volumes[i].Name]
			if v == nil || v.path == "" {
				continue
			}

			hung := v.measuring && errors.Is(v.failed, errTimeout)
			if hung || !due(&pod.Spec.Volumes[i], v) {
				continue
			}
			v.requested = !v.measuring
			waiting[v] = v.attempts
		}
	}
	return waiting, a.mu.finished
}

// stillWaiting returns the volumes in waiting that have not finished another attempt.
func (a *Analyzer) stillWaiting(waiting map[*volume]int) (map[*volume]int, chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for v, attempts := range waiting {
		if v.attempts != attempts {
			delete(waiting, v)
		}
	}
	return waiting, a.mu.finished
}

// latest returns the later of a and b. Restored stats have a measurement time but no attempt.
func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}
