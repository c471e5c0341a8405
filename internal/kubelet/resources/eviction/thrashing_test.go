package eviction

import (
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
)

type recordedLock struct{ *host }

func (l recordedLock) Lock() error {
	l.do(func() { l.say("lock code") })
	return nil
}

func (l recordedLock) Unlock() error {
	l.do(func() { l.say("unlock code") })
	return nil
}

// startWithHungRuntime returns a node that has a pod which the runtime does not stop.
func startWithHungRuntime(t *testing.T) (*host, *rig) {
	h := newHost(subjectOf("leak", memory(10)))
	h.slow = time.Hour
	settings := hard("memory.available", "100")
	settings.WatchMemory = true
	return h, start(t, h, settings, func(c *Config) {
		c.Code = recordedLock{h}
		c.Kill = func(uid types.UID) ([]int, error) {
			h.do(func() {
				h.say("SIGKILL %s", uid)
				h.pods[uid].state = lifecycle.Finished
			})
			return []int{1000}, nil
		}
	})
}

func TestThrashingHostEvictsWithoutRuntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, r := startWithHungRuntime(t)
		h.do(func() { memory(490)(&h.pods["leak"].subject) })
		r.after(minWatchInterval, "MemoryPressure", "lock code", "changed", "Evicted leak disrupted=true", "kill leak in 1s")
		r.after(2*time.Second, "MemoryPressure")
		r.after(2*time.Second, "MemoryPressure", "SIGKILL leak", "unlock code")
	})
}

func TestMildShortageLeavesKillToRuntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, r := startWithHungRuntime(t)
		h.do(func() { memory(440)(&h.pods["leak"].subject) })
		r.after(20*time.Second, "MemoryPressure", "changed", "Evicted leak disrupted=true", "kill leak in 1s")

		h.do(func() { memory(490)(&h.pods["leak"].subject) })
		r.after(2*time.Second, "MemoryPressure", "lock code", "SIGKILL leak", "unlock code")
	})
}
