package nodeshutdown

import (
	"context"
	"time"

	v1 "k8s.io/api/core/v1"
)

// knownTimeout is how long the pods may take to become known. An API server that has been unreachable since the
// start must not cost the other pods their grace period.
const knownTimeout = 10 * time.Second

// terminatePods terminates all pods group by group, each group within its period, and returns the
// pods whose termination it requested. A pod that overruns its period does not delay the next
// group.
func (m *Manager) terminatePods(ctx context.Context) (terminated []*v1.Pod) {
	if m.cfg.Known != nil {
		select {
		case <-ctx.Done():
			return nil
		case <-m.cfg.Known:
		case <-time.After(time.Until(m.started.Add(knownTimeout))):
		}
	}

	start := time.Now()
	m.save(state{StartTime: start})
	defer func() {
		m.save(state{StartTime: start, EndTime: time.Now()})
		m.cfg.Log.Info("terminated pods for host shutdown", "count", len(terminated), "duration", time.Since(start).Round(time.Millisecond))
	}()
	for _, g := range plan(m.cfg.Periods, m.cfg.Pods.Active()) {
		deadline := time.Now().Add(g.Grace)
		for i, wave := range g.waves {
			if ctx.Err() != nil {
				return terminated
			}
			// Each wave gets an equal share, so a hung pod cannot use up the time of later waves.
			share := time.Until(deadline) / time.Duration(len(g.waves)-i)
			terminated = append(terminated, wave...)
			m.terminateWave(ctx, wave, share)
		}
	}
	return terminated
}

// terminateWave terminates pods concurrently and waits for them, for at most share.
func (m *Manager) terminateWave(ctx context.Context, pods []*v1.Pod, share time.Duration) {
	for _, p := range pods {
		seconds := grace(p, share)
		m.cfg.Log.Info("terminating pod for host shutdown", "pod", p.Namespace+"/"+p.Name, "podUID", p.UID, "grace", seconds)
		m.cfg.Pods.Terminate(p, seconds)
	}
	ctx, cancel := context.WithTimeout(ctx, share)
	defer cancel()
	for _, p := range pods {
		if err := m.cfg.Pods.WaitFinished(ctx, p.UID); err != nil {
			m.cfg.Log.Warn("pod did not terminate within its shutdown grace period; continuing", "pod", p.Namespace+"/"+p.Name, "podUID", p.UID, "err", err)
			return
		}
	}
}

func (m *Manager) save(s state) {
	if err := m.metrics.save(m.cfg.StateFile, s); err != nil {
		m.cfg.Log.Warn("cannot save graceful shutdown state", "err", err)
	}
}
