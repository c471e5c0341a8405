package scrape

import (
	"math"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// An upstream kubelet reports volumes only in its Summary, which is many times the traffic of a scrape.
// So a Summary is deferred, that is, skipped when it is due, for as long as it could not show a volume that is
// almost full. For example, a steady volume with 40 % free could be down to 10 % after three minutes.
const (
	// maxDeferralPeriods is the longest time between two Summaries, in periods of storage.
	maxDeferralPeriods = 5
	// almostFull is the free share of bytes or inodes at which clients are assumed to warn, as the chart's alert does.
	almostFull = 0.1
	// fastestFill is the least time in which a volume that has been steady is assumed to go from empty to full.
	fastestFill = 10 * time.Minute
	// steadyChange is the most by which the free share of a steady volume differs between two measurements.
	steadyChange = 0.01
)

// volumeTrends holds the last measurement of each claim on a node. It is immutable.
type volumeTrends map[types.NamespacedName]volumeTrend

type volumeTrend struct {
	measured              time.Time
	freeBytes, freeInodes float64 // shares
	isSteady              bool
}

// next returns the trends after a Summary.
func (last volumeTrends) next(disk *store.Disk) volumeTrends {
	trends := volumeTrends{}
	for _, pod := range disk.Pods {
		for _, v := range pod.Volumes {
			claim := types.NamespacedName{Namespace: pod.Namespace, Name: v.Claim}
			// Several pods may mount a claim, and the latest measurement counts.
			if other, ok := trends[claim]; !ok || v.Timestamp.After(other.measured) {
				trends[claim] = last[claim].next(&v)
			}
		}
	}
	return trends
}

// next returns the trend after a measurement. A kubelet repeats a measurement for up to two minutes, which
// is no evidence of a steady volume.
func (t volumeTrend) next(v *store.Volume) volumeTrend {
	if v.Timestamp.Equal(t.measured) {
		return t
	}
	next := volumeTrend{measured: v.Timestamp, freeBytes: freeShare(v.AvailableBytes, v.CapacityBytes), freeInodes: freeShare(v.InodesFree, v.Inodes)}
	change := max(math.Abs(next.freeBytes-t.freeBytes), math.Abs(next.freeInodes-t.freeInodes))
	next.isSteady = change <= steadyChange
	return next
}

// freeShare returns 1 for what is not reported, such as the usage of a block volume, because no client can warn of it.
func freeShare(free, total int64) float64 {
	if free == store.Unknown || total <= 0 {
		return 1
	}
	return min(float64(free)/float64(total), 1)
}

// allowDeferral reports whether all volumes are steady, and none can be almost full by now.
func (last volumeTrends) allowDeferral(now time.Time) bool {
	for _, t := range last {
		filled := float64(now.Sub(t.measured)) / float64(fastestFill)
		if !t.isSteady || min(t.freeBytes, t.freeInodes)-filled < almostFull {
			return false
		}
	}
	return true
}

// mayDeferSummary reports whether the node's last Summary is good for another period. That needs clients
// that read only volumes, because the rest of a Summary changes all the time.
func (v *visit) mayDeferSummary(last store.Record) bool {
	if last.Disk == nil || last.Status.DiskFailure != nil || v.demands(store.AllNodes) {
		return false
	}
	isRecent := v.start.Sub(last.Disk.Received) < maxDeferralPeriods*v.cfg.DiskResolution-v.cfg.Resolution/2
	return isRecent && v.volumes.allowDeferral(v.start) && v.cfg.CoversClaims(v.name, last.Disk)
}
