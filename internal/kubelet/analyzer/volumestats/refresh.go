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
	waiting, finished := a.request(age, pods)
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
func (a *Analyzer) request(age time.Duration, pods []*v1.Pod) (map[*volume]int, chan struct{}) {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	waiting := map[*volume]int{}
	for _, pod := range pods {
		_ = a.updateLocked(pod) // a volume that is not mounted yet uses no space
		for i := range pod.Spec.Volumes {
			v := a.mu.pods[pod.UID][pod.Spec.Volumes[i].Name]
			if v == nil || v.path == "" || !podvolumes.OnDisk(&pod.Spec.Volumes[i]) {
				continue
			}

			hung := v.measuring && errors.Is(v.failed, errTimeout)
			lastAttempt := latest(v.finished, v.measured)
			recent := now.Sub(lastAttempt) <= max(age, idleFactor*v.took)
			if hung || recent {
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
