package volumeplugin

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/internal/linux/projectquota"
)

// sizeSlack is how far an emptyDir's quota exceeds its sizeLimit, in bytes. Upstream evicts a pod
// that exceeds the limit. With an exact quota, the pod could never exceed it, so the slack leaves space
// for one more write. xfs allocates in the largest steps, 4 MiB at a time. df in the pod still shows the
// sizeLimit.
const sizeSlack = 8 << 20

// assignProject enables project quota accounting for a disk-backed emptyDir, if the filesystem
// supports it. Otherwise the volume is measured by walking; a failure never blocks the pod.
//
// Only a pod with a user namespace gets a limit. Other pods can move their files to any project, so
// limits would let them discover and exhaust other pods' projects. Upstream gives such pods no
// project at all. Holdfast gives them a project without a limit, and periodically verifies the project's
// usage against a walk.
func (h *Host) assignProject(dir string, v *podvolumes.Volume) {
	var limit projectquota.Limit
	if v.OwnUsers && v.SizeLimit > 0 {
		limit = projectquota.Limit{Bytes: uint64(v.SizeLimit), Slack: sizeSlack}
	}
	_, err := projectquota.Assign(dir, limit)
	if err != nil && !errors.Is(err, projectquota.ErrNone) {
		h.log.Warn("cannot assign a project quota; measuring the volume by walking", "podUID", v.PodUID, "volume", v.Name, "err", err)
	}
}

// freeProject releases the project ID of an emptyDir that is about to be removed.
func (h *Host) freeProject(dir string) {
	if err := projectquota.Free(dir); err != nil {
		h.log.Warn("cannot release the project quota of a volume", "path", dir, "err", err)
	}
}

// checkPeriod is the interval between verifications of a quota that the pod could evade by moving files
// to another project. A verification compares the quota's usage with a walk of the volume.
const checkPeriod = time.Hour

// quotaChecks records which volumes' quota usage can be trusted.
type quotaChecks struct {
	mu   sync.Mutex // guards last
	last map[string]check
}

// check is the last verification of a volume's quota usage.
type check struct {
	at     time.Time
	evaded bool // the volume had files outside its project
}

// due reports whether the volume at path must be verified now, and whether it was found to evade
// its quota. A new volume is first verified after one period, to avoid walking every volume at
// startup.
func (c *quotaChecks) due(path string, now time.Time) (due, evaded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last, ok := c.last[path]
	if !ok {
		c.putLocked(path, check{at: now})
		return false, false
	}
	return now.Sub(last.at) >= checkPeriod, last.evaded
}

// put records a verification.
func (c *quotaChecks) put(path string, last check) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.putLocked(path, last)
}

func (c *quotaChecks) putLocked(path string, last check) {
	if c.last == nil {
		c.last = map[string]check{}
	}
	for other, l := range c.last {
		if last.at.Sub(l.at) > 2*checkPeriod {
			delete(c.last, other) // the volume has been removed
		}
	}
	c.last[path] = last
}

// quotaUsage returns the usage of a volume's project. ok is false if it is unavailable or cannot be
// trusted.
func (h *Host) quotaUsage(ctx context.Context, path string) (used projectquota.Usage, ok bool) {
	used, err := projectquota.Read(path)
	if err != nil || !projectquota.IsManaged(used.Project) {
		return used, false
	}
	if used.Limit > 0 { // set by assignProject, so the pod cannot evade it
		return used, true
	}

	due, evaded := h.quotaChecks.due(path, time.Now())
	if evaded {
		h.quotaChecks.put(path, check{time.Now(), true})
		return used, false
	}
	if !due {
		return used, true
	}

	counted, _, err := h.scheduledWalk(ctx, path)
	if err != nil || counted == nil {
		return used, true // verify at the next measurement
	}
	// Read the quota again, to include the data that was written during the walk.
	used, err = projectquota.Read(path)
	if err != nil {
		return used, false
	}

	evaded = evadesQuota(used, *counted)
	if evaded {
		h.log.Warn("volume has files outside its project quota; measuring it by walking from now on",
			"path", path, "count", counted.Bytes, "bytes", used.Bytes)
	}
	h.quotaChecks.put(path, check{time.Now(), evaded})
	return used, !evaded
}

// evadesQuota reports whether a walk found significantly more bytes than the quota reports. Fewer bytes
// are normal, since the quota includes deleted files that are still open.
func evadesQuota(reported projectquota.Usage, counted diskusage.Usage) bool {
	const tolerance = 1 << 20 // allows for deletions since the walk
	return counted.Bytes > reported.Bytes+tolerance && counted.Bytes-reported.Bytes > reported.Bytes/16
}
