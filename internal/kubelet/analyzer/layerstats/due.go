package layerstats

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
)

// A walk measures a layer by visiting all of its files. A layer's rest is the time between two walks.
const (
	// minRest is the shortest rest when clients read the stats, as in containerd.
	minRest = 5 * time.Second
	// minRefreshRest is the shortest rest in [Meter.Refresh]. It prevents the steps of one eviction
	// round from repeating a walk.
	minRefreshRest = time.Second
	// roundPeriod is the time between two eviction rounds.
	roundPeriod = 10 * time.Second
	// tooSlowForEviction is the duration of a walk whose result may be stale before the next eviction round.
	// Eviction ignores a measurement that began more than a minute ago.
	tooSlowForEviction = time.Minute - roundPeriod
	// significantChange is the change of the filesystem's usage, in bytes, that shortens the rest.
	significantChange = 256 << 20
)

// A containerState is what is known about the container that writes to a layer.
type containerState int

const (
	// stateUnknown applies to an image's layer, and to a container that has not been observed to run or exit.
	stateUnknown containerState = iota
	stateRunning
	stateExited
)

// A measurement is the usage of a layer, and the circumstances in which it was measured. The zero
// value stands for none.
type measurement struct {
	bytes, inodes uint64
	began, ended  time.Time
	state         containerState // before the walk began
	diskUsed      uint64         // bytes in use on the filesystem
}

// isBestAvailable reports whether a caller that can wait for timeout should use this measurement.
// That is so if the measurement ended after the last eviction round, and a new walk would take too long.
func (m measurement) isBestAvailable(now time.Time, timeout time.Duration) bool {
	recent := now.Sub(m.ended) <= roundPeriod
	tooSlow := m.ended.Sub(m.began) > timeout
	return recent && tooSlow
}

// isDue reports whether a reader of the layer's usage should get a new measurement.
func (m measurement) isDue(now time.Time, state containerState, diskUsed uint64) bool {
	if m.began.IsZero() {
		return true
	}
	if state != stateRunning {
		// Only a running container changes its layer, so one walk after its exit suffices. A walk in
		// an unknown state, as just after the kubelet's start, may have preceded the exit.
		return m.state != state && m.state != stateExited
	}

	change := max(diskUsed, m.diskUsed) - min(diskUsed, m.diskUsed)
	rest := max(walks.Rest(m.inodes, change >= significantChange), minRest)
	return now.Sub(m.ended) >= rest
}
