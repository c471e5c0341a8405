package eviction

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// startupTimeout is how long the first baselines wait for the pods and their volumes. Data that is found
// after a baseline would look like growth.
const startupTimeout = 2 * time.Minute

// updateBaselines renews the outdated baselines of the thresholds that are not crossed. Only a single node
// needs them: a cluster's node can evict a pod for its size alone.
func (m *Manager) updateBaselines(ctx context.Context, seen observations, l layout) {
	for _, t := range m.cfg.Policy.thresholds {
		if _, known := seen[t.signal]; !known || m.history.crosses(&m.cfg.Policy, t.signal) {
			continue
		}
		delete(m.trends, t.signal)
		delete(m.largest, t.signal)
		if !m.cfg.SingleNode {
			delete(m.baselines, t.signal)
			continue
		}

		s := t.shortage(seen, true)
		if !m.baselines[t.signal].outdated(s) {
			continue
		}
		if order, ok := m.candidates(ctx, t.signal, l); ok {
			m.renewBaseline(ctx, t, order, s.available)
		}
	}
}

// crosses reports whether any threshold of a signal is crossed.
func (h history) crosses(p *Policy, s Signal) bool {
	for i := range h.crossedSince {
		if p.thresholds[i].signal == s {
			return true
		}
	}
	return false
}

// renewBaseline replaces an outdated baseline by the usage in order. available is the reading from before that
// measurement, so that a loss which the measurement has missed remains to be explained. The signal is read again,
// because a pod may have consumed the rest meanwhile.
func (m *Manager) renewBaseline(ctx context.Context, t threshold, order []candidate, available int64) {
	before := m.baselines[t.signal]
	if before == nil && time.Since(m.started) < startupTimeout && !m.knowsAllData() {
		return
	}
	if m.oomKillUnsettled(t.signal) {
		return
	}
	seen, _ := m.observe(ctx)
	if _, known := seen[t.signal]; known && before.outdated(t.shortage(seen, m.cfg.SingleNode)) {
		m.baselines[t.signal] = newBaseline(available, order)
	}
}

// knowsAllData reports whether all pods are known, and all of their emptyDirs have been measured.
func (m *Manager) knowsAllData() bool {
	if m.cfg.Known != nil {
		select {
		case <-m.cfg.Known:
		default:
			return false
		}
	}
	for _, pod := range m.running() {
		measured := m.cfg.Volumes.Volumes(pod)
		for i := range pod.Spec.Volumes {
			v := &pod.Spec.Volumes[i]
			if podvolumes.OnDisk(v) && !slices.ContainsFunc(measured, func(m podvolumes.Measurement) bool { return m.Name == v.Name }) {
				return false
			}
		}
	}
	return true
}

// A volumeTrend follows a claim or a hostPath volume during disk pressure.
type volumeTrend struct {
	used      int64
	measured  time.Time
	available int64   // on the disk, when the measurement was first seen
	rate      float64 // bytes or inodes a second, between the last two measurements
}

// next returns the trend after a measurement. Growth counts only if the disk has lost space too, because the
// volume may be on another disk.
func (t volumeTrend) next(v *podvolumes.Measurement, s shortage) volumeTrend {
	if !v.AsOf().After(t.measured) {
		return t
	}
	next := volumeTrend{used: s.usedBy(v), measured: v.AsOf(), available: s.available}
	if grown := next.used - t.used; !t.measured.IsZero() && t.available-s.available >= grown/10 {
		next.rate = float64(grown) / next.measured.Sub(t.measured).Seconds()
	}
	return next
}

// persistentTimeout is how long a round waits for the measurement of claims and hostPath volumes. If a measurement
// takes longer, a later round uses its result.
const persistentTimeout = time.Second

// growingVolume names and describes the claim or hostPath volume that fills the disk fastest, or returns empty
// strings. No eviction would free its data.
func (m *Manager) growingVolume(ctx context.Context, s shortage) (name, growth string) {
	ctx, cancel := context.WithTimeout(ctx, persistentTimeout)
	defer cancel()
	m.cfg.Volumes.RefreshPersistent(ctx, m.loss.at, m.running()...)

	trends := map[string]volumeTrend{}
	var fastest string
	for _, pod := range m.running() {
		for _, v := range m.cfg.Volumes.Volumes(pod) {
			name := persistentName(pod, &v)
			if _, shared := trends[name]; shared || name == "" {
				continue
			}
			trends[name] = m.trends[s.signal][name].next(&v, s)
			if trends[name].rate > trends[fastest].rate {
				fastest = name
			}
		}
	}
	m.trends[s.signal] = trends

	const horizon = 30 * 24 * time.Hour
	rate := trends[fastest].rate
	if rate*horizon.Seconds() <= float64(s.available) {
		return "", ""
	}
	left := time.Duration(float64(s.available)/rate) * time.Second
	return fastest, fmt.Sprintf("%s contains %s and grows by %s an hour, which fills the disk in %s",
		fastest, s.signal.format(trends[fastest].used), s.signal.format(int64(rate*time.Hour.Seconds())), duration.ShortHumanDuration(left))
}

// usedBy returns a volume's usage of the resource that is short.
func (s shortage) usedBy(v *podvolumes.Measurement) int64 {
	if s.signal.resource() == inodes {
		return value(v.InodesUsed)
	}
	return value(v.UsedBytes)
}

// A namedVolume is the usage of a claim or a hostPath volume, under its persistentName.
type namedVolume struct {
	name      string
	used      int64
	available int64 // on the disk, when the usage was last seen
	unmounted bool  // no running pod has the volume any longer
}

// describe returns a clause that names v as the largest user of the disk.
func (v namedVolume) describe(s Signal) string {
	if v.unmounted {
		return fmt.Sprintf("%s used the most, %s, when its last pod stopped", v.name, s.format(v.used))
	}
	return fmt.Sprintf("%s uses the most, %s", v.name, s.format(v.used))
}

// largestVolume returns the claim or hostPath volume that uses the most of the disk that is short. A volume whose pods
// stop during the shortage is no longer measured, so its last usage counts until the disk has regained half of that.
func (m *Manager) largestVolume(s shortage) (largest namedVolume) {
	disk, _, err := m.cfg.Machine.Filesystem(m.dirOf(s.signal))
	if err != nil {
		return largest // The next observation logs the error.
	}
	earlier := m.largest[s.signal]
	earlier.unmounted = true
	for _, pod := range m.running() {
		for _, v := range m.cfg.Volumes.Volumes(pod) {
			name := persistentName(pod, &v)
			if name == earlier.name {
				earlier.unmounted = false
			}
			if name != "" && s.usedBy(&v) > largest.used && mayBeOn(&v, &disk) {
				largest = namedVolume{name: name, used: s.usedBy(&v), available: s.available}
			}
		}
	}
	if earlier.unmounted && earlier.used > largest.used && s.available-earlier.available < earlier.used/2 {
		largest = earlier
	}
	m.largest[s.signal] = largest
	return largest
}

// mayBeOn reports whether a volume's stats fit those of a disk. Device numbers would not serve, because each btrfs
// subvolume has its own. The margins allow for the time between the two readings.
func mayBeOn(v *podvolumes.Measurement, disk *stats.FsStats) bool {
	const marginDivisor = 10
	if value(v.AvailableBytes) > value(disk.AvailableBytes)+value(disk.UsedBytes)/marginDivisor {
		return false
	}
	if v.Method != podvolumes.ByWalk || v.Inodes == nil || disk.Inodes == nil {
		return true
	}
	own, other := value(v.Inodes), value(disk.Inodes)
	return max(own-other, other-own) <= other/marginDivisor
}

// persistentName names a directory whose data outlives the pod. It returns "" for any other volume.
func persistentName(pod *v1.Pod, v *podvolumes.Measurement) string {
	switch {
	case v.Method != podvolumes.ByWalk && v.Method != podvolumes.ByQuota:
		return ""
	case v.Claim != "":
		return "claim " + pod.Namespace + "/" + v.Claim
	}
	for i := range pod.Spec.Volumes {
		if spec := &pod.Spec.Volumes[i]; spec.Name == v.Name && spec.HostPath != nil {
			return "hostPath " + path.Clean(spec.HostPath.Path)
		}
	}
	return ""
}
