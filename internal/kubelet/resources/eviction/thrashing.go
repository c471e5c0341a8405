package eviction

import "time"

// When almost no memory is left, the kernel drops the code of every process and reads it from the disk again and
// again. It does not run the OOM killer while that frees a page. An eviction must then neither wait for the agent's
// own code, nor for the container runtime, which has to start runc to kill a container.

// runtimeKillTimeout is how long after its grace period the runtime may take to kill a pod on a thrashing host.
const runtimeKillTimeout = 2 * time.Second

// A codeLock keeps the agent's code in memory.
type codeLock interface {
	Lock() error
	Unlock() error
}

// mayThrash reports whether less than half of the hard threshold of memory is available.
func (p *Policy) mayThrash(seen observations) bool {
	t, found := p.hardThreshold(MemoryAvailable)
	o, known := seen[MemoryAvailable]
	return found && known && o.available < t.value.of(o.capacity)/2
}

// lockCode keeps the agent's code in memory until unlockCode. Locked code is not available memory, so a
// permanent lock would cause evictions on a small host.
func (m *Manager) lockCode() {
	if m.cfg.Code == nil || m.codeLocked {
		return
	}
	m.codeLocked = true
	// A node in a container may lack the capability. It then evicts more slowly.
	if err := m.cfg.Code.Lock(); err != nil {
		m.cfg.Log.Debug("cannot lock the agent's code in memory", "err", err)
	}
}

func (m *Manager) unlockCode() {
	if !m.codeLocked {
		return
	}
	m.codeLocked = false
	if err := m.cfg.Code.Unlock(); err != nil {
		m.cfg.Log.Warn("cannot unlock the agent's code", "err", err)
	}
}

// killOverdue kills the processes of the victims that the runtime has not stopped in time. waited is the time
// since their eviction.
func (m *Manager) killOverdue(victims []evicted, waited time.Duration) {
	for _, e := range victims {
		if m.cfg.Kill == nil || waited < time.Duration(e.grace)*time.Second+runtimeKillTimeout {
			continue
		}
		switch pids, err := m.cfg.Kill(e.uid); {
		case err != nil:
			m.cfg.Log.Warn("cannot kill the processes of an evicted pod", "podUID", e.uid, "err", err)
		case len(pids) > 0:
			m.cfg.Log.Warn("killed the processes of an evicted pod, because memory is almost exhausted", "podUID", e.uid, "count", len(pids))
		}
	}
}
