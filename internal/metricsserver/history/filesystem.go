package history

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// maxPeriodicAge is the greatest age of a measurement that a kubelet repeats in every period. Upstream's
// period is up to two minutes.
const maxPeriodicAge = 3 * time.Minute

// A filesystem is the history of a volume or of a node's filesystem.
type filesystem struct {
	used series
	// Growth is a small difference of large numbers, so it is computed from exact readings: the
	// first of each minute, indexed like buckets, and the latest.
	first  [buckets]reading
	latest reading
}

type reading struct {
	time            int64 // Unix seconds; zero if there is no reading
	used, available int64 // bytes; available may be store.Unknown
}

func (f *filesystem) add(at time.Time, fs *store.Filesystem) {
	r := reading{at.Unix(), fs.UsedBytes, fs.AvailableBytes}
	if r.used == store.Unknown || r.time <= f.latest.time {
		return
	}
	start := r.time - step
	if f.latest.time == 0 { // The filesystem may not have existed a minute ago.
		start = r.time
	}
	f.used.add(start, r.time, r.used)
	if r.time/step != f.latest.time/step {
		f.first[r.time/step%buckets] = r
	}
	f.latest = r
}

// addVolume records a volume's usage, which counts for as long as the kubelet reports it. A volume with many
// files is walked rarely and has the timestamp of that walk, but its free space is current. Recording only
// the walks would leave gaps in its history, and too few readings for a forecast.
func (f *filesystem) addVolume(v *store.Volume, received time.Time) {
	age := received.Sub(v.Timestamp) // negative if the node's clock is ahead
	if age < 0 || age > maxPeriodicAge {
		f.add(received, &v.Filesystem)
		return
	}

	f.add(v.Timestamp, &v.Filesystem)
	if age > v1alpha1.Step && v.UsedBytes != store.Unknown {
		f.used.add(received.Unix()-step, received.Unix(), v.UsedBytes)
	}
}

// A sharing groups the volumes of one store.Disk by the filesystem that they share. One history forecasts when
// each filesystem is full: the node's history for the node's filesystem, and otherwise the history of the
// first volume on the filesystem.
type sharing struct {
	disk   *store.Disk
	node   *filesystem
	others []sharedFilesystem
}

type sharedFilesystem struct {
	measured *store.Filesystem
	history  *filesystem
}

// historyOf returns the history that forecasts the filesystem of a measured volume. It returns nil if that is
// the volume's own history.
func (s *sharing) historyOf(measured *store.Filesystem, own *filesystem) *filesystem {
	switch s.disk.LimitOf(measured) {
	case v1alpha1.NodeFilesystem:
		return s.node
	case v1alpha1.SharedFilesystem:
		for _, other := range s.others {
			if measured.Resembles(other.measured) {
				return other.history
			}
		}
		s.others = append(s.others, sharedFilesystem{measured, own})
	}
	return nil
}
