package eviction

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// minGrace is the termination grace period at a hard threshold, in seconds.
const minGrace = 1

// An evicted is a pod whose termination has been requested.
type evicted struct {
	uid   types.UID
	grace int64 // seconds
}

// round runs one eviction cycle and returns the pods that it evicted. It first evicts the pods that
// exceed their storage limits. If there are none, it relieves node pressure by reclaiming unused
// resources or, failing that, by evicting one pod.
func (m *Manager) round(ctx context.Context) []evicted {
	maps.DeleteFunc(m.evicted, func(uid types.UID, _ bool) bool { return m.isGone(uid) })
	act, seen, l := m.evaluate(ctx)
	if ctx.Err() != nil {
		return nil
	}

	if !slices.ContainsFunc(act, func(i int) bool { return m.cfg.Policy.thresholds[i].signal.isDisk() }) {
		m.layerWaitBegan = time.Time{}
	}
	m.crossingAt = m.cfg.Policy.nextCrossing(m.lastSeen, seen)
	if !m.crossingAt.IsZero() {
		m.refreshLayers(ctx, m.running(), 0) // start measuring, but do not wait
	}
	m.memoryFalling = m.cfg.Policy.memoryFalling(m.lastSeen, seen)
	m.lastSeen = seen
	if e := m.handleOOMKills(ctx, seen, l); e != nil {
		return []evicted{*e}
	}

	// Memory cannot wait for the walks that storage limits need.
	memoryFirst := len(act) > 0 && m.cfg.Policy.thresholds[act[0]].signal.resource() == v1.ResourceMemory
	if !memoryFirst {
		if victims := m.evictOverLimits(ctx, l); len(victims) > 0 || ctx.Err() != nil {
			return victims
		}
	}
	if e := m.relievePressure(ctx, act, seen, l); e != nil {
		return []evicted{*e}
	}

	m.updateBaselines(ctx, seen, l)
	if memoryFirst {
		return m.evictOverLimits(ctx, l)
	}
	return nil
}

// evaluate observes the node, publishes its conditions and returns the thresholds to act on.
func (m *Manager) evaluate(ctx context.Context) (act []int, seen observations, l layout) {
	seen, l = m.observe(ctx)
	if ctx.Err() != nil {
		return nil, nil, l
	}
	var v verdict
	m.history, v = m.cfg.Policy.decide(m.history, seen, time.Now())
	m.loss.update(&m.cfg.Policy, m.history, seen)
	m.publish(v.conditions, seen, l)
	return v.act, seen, l
}

// relievePressure handles the most urgent threshold that can be relieved and returns the evicted pod, if
// any. act lists the thresholds by their index in the policy. Like upstream, it evicts one pod at a time,
// but a threshold that cannot be relieved does not block the next.
func (m *Manager) relievePressure(ctx context.Context, act []int, seen observations, l layout) *evicted {
	unrelieved := map[Signal]string{}
	reported := map[v1.ResourceName]bool{}
	for _, i := range act {
		t := m.cfg.Policy.thresholds[i]
		if name := t.signal.resource(); !reported[name] {
			reported[name] = true
			m.cfg.Recorder.Eventf(m.cfg.Node, v1.EventTypeWarning, reason.EvictionThresholdMet, "Attempting to reclaim %s", name)
		}

		if m.reclaim(ctx, t.signal, l) {
			seen, l = m.observe(ctx)
			if ctx.Err() != nil {
				return nil
			}
			if !m.cfg.Policy.stillCrossed(act, t, seen) {
				m.cfg.Log.Info("reclaimed enough without evicting a pod", "signal", t.signal)
				break
			}
		}

		e, why := m.evictOne(ctx, t, seen, l)
		if e != nil || ctx.Err() != nil {
			m.setUnrelieved(nil)
			return e
		}
		if signal := l.canonical(t.signal); why != "" {
			unrelieved[signal] = why
		}
	}

	m.setUnrelieved(unrelieved)
	return nil
}

// reclaim frees what no pod uses, and reports whether the signal may have changed. Exited containers are
// removed before images, which they reference.
func (m *Manager) reclaim(ctx context.Context, s Signal, l layout) bool {
	if !s.isDisk() {
		return s == MemoryAvailable && m.releaseMemory()
	}

	err := m.cfg.Containers(ctx)
	m.logChange("dead containers", err)
	if l.containsImages(s) {
		err := m.cfg.Images(ctx)
		m.logChange("unused images", err)
	}
	return true
}

// removeIdleImages removes images that workloads must pull again, and reports whether that has relieved a threshold.
// It is the last resort before an eviction, so a disk for which no pod is evicted keeps those images.
func (m *Manager) removeIdleImages(ctx context.Context, t threshold, l layout) bool {
	if m.cfg.IdleImage == nil || !t.signal.isDisk() || !l.containsImages(t.signal) {
		return false
	}
	for {
		if seen, _ := m.observe(ctx); !t.crossed(seen, true) {
			return true
		}
		removed, err := m.cfg.IdleImage(ctx)
		m.logChange("idle images", err)
		if !removed {
			return false
		}
	}
}

// candidates measures the running pods and ranks them. ok is false if their usage is not known yet.
func (m *Manager) candidates(ctx context.Context, s Signal, l layout) (order []candidate, ok bool) {
	pods := m.running()
	usages := m.measure(ctx, s, l, pods)
	if usages == nil || ctx.Err() != nil {
		return nil, false
	}
	return rank(s, l, pods, func(p *v1.Pod) (podUsage, bool) {
		u, ok := usages[p.UID]
		return u, ok
	}), true
}

// evictOne evicts the pod that chooseVictim selects, or returns why no pod is evicted.
func (m *Manager) evictOne(ctx context.Context, t threshold, seen observations, l layout) (e *evicted, why string) {
	if !t.crossed(seen, true) {
		return nil, "" // reclaim cleared this threshold, though not another threshold of the same disk
	}
	s := t.shortage(seen, m.cfg.SingleNode)
	if why := m.yieldOwnWork(s); why != "" {
		return nil, why
	}
	order, ok := m.candidates(ctx, t.signal, l)
	if !ok {
		return nil, "the usage of pods is not known yet"
	}

	if m.oomKillUnsettled(t.signal) {
		return nil, "the kernel has just killed a process"
	}

	before := m.baselines[t.signal]
	first := chooseVictim(s, order, before)
	if first == nil {
		if before.outdated(s) {
			m.renewBaseline(ctx, t, order, s.available)
		}
		if !t.signal.isDisk() {
			return nil, s.explain(order, before, false, namedVolume{})
		}
		return nil, m.explainDisk(ctx, s, order, before, l)
	}
	if m.removeIdleImages(ctx, t, l) || ctx.Err() != nil {
		return nil, ""
	}
	if t.signal == MemoryAvailable {
		m.lastGrower = s.grower(order, before, time.Now())
	}
	return m.evictForThreshold(first, t, seen[t.signal], l), ""
}

// explainDisk says why no pod is evicted for a disk. Most nodes have a volume that grows a little, which must not
// hide the volume that has filled the disk.
func (m *Manager) explainDisk(ctx context.Context, s shortage, order []candidate, before *baseline, l layout) string {
	fastest, growth := m.growingVolume(ctx, s)
	largest := m.largestVolume(s)
	switch {
	case fastest == "":
		return s.explain(order, before, m.predatesLoss(s.signal, l), largest)
	case largest.name != fastest && largest.used > s.noise():
		return "of the volumes, " + largest.describe(s.signal) + "; " + growth
	default:
		return growth
	}
}

// evictForThreshold evicts a pod because the observation o has crossed t.
func (m *Manager) evictForThreshold(c *candidate, t threshold, o observation, l layout) *evicted {
	m.baselines[t.signal].forget(c)
	if m.cfg.ThrottleMemory != nil && t.signal.resource() == v1.ResourceMemory && !t.soft {
		// Termination takes seconds, in which a leak could exhaust the host. The kernel might then kill another pod.
		if err := m.cfg.ThrottleMemory(c.pod.UID); err != nil {
			m.cfg.Log.Warn("cannot throttle the memory of an evicted pod", "podUID", c.pod.UID, "err", err)
		}
	}

	statsAge := time.Since(o.at)
	m.metrics.age.WithLabelValues(string(t.signal)).Observe(statsAge.Seconds())

	grace := int64(minGrace)
	if t.soft {
		grace = m.cfg.Policy.maxPodGrace
		if own := c.pod.Spec.TerminationGracePeriodSeconds; own != nil {
			grace = min(grace, *own)
		}
	}

	text, annotations := message(t, o, l, *c)
	victim := m.evict(c.pod, eviction{
		signal:      string(t.signal),
		grace:       grace,
		message:     text,
		annotations: annotations,
		disrupted:   true,
	})
	return &victim
}

// An eviction describes how and why one pod is evicted.
type eviction struct {
	signal      string // the metric's eviction_signal label
	grace       int64  // seconds
	message     string
	annotations map[string]string // the event's annotations
	disrupted   bool              // caused by node pressure rather than by the pod's own limits
}

func (m *Manager) evict(pod *v1.Pod, e eviction) evicted {
	m.cfg.Log.Warn("evicting pod", "pod", pod.Namespace+"/"+pod.Name, "podUID", pod.UID, "signal", e.signal, "detail", strings.TrimSpace(e.message))
	m.cfg.Recorder.AnnotatedEventf(pod, e.annotations, v1.EventTypeWarning, reason.Evicted, "%s", e.message)
	m.cfg.Statuses.SetKillReason(pod.UID, reason.Evicted, e.message, e.disrupted)
	m.evicted[pod.UID] = true
	m.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Kill, Pod: pod, Grace: &e.grace})
	m.metrics.evictions.WithLabelValues(e.signal).Inc()
	return evicted{uid: pod.UID, grace: e.grace}
}

// running returns, sorted by UID, the running pods that have not been evicted and are not spared. A deleted pod
// counts during its grace period, which an eviction shortens.
func (m *Manager) running() []*v1.Pod {
	var pods []*v1.Pod
	for _, info := range m.cfg.Workers.Snapshot() {
		if info.Pod == nil || m.cfg.SpareStaticPods && staticpod.IsStatic(info.Pod) {
			continue
		}
		inGracePeriod := info.State == lifecycle.Terminating && info.Pod.DeletionTimestamp != nil && !m.evicted[info.UID]
		if info.State == lifecycle.Syncing || inGracePeriod {
			pods = append(pods, info.Pod)
		}
	}
	slices.SortFunc(pods, func(a, b *v1.Pod) int { return strings.Compare(string(a.UID), string(b.UID)) })
	return pods
}

// waitForCleanup waits until the evicted pods are cleaned up, so that the next round sees the freed
// resources. It keeps the conditions and problems current meanwhile.
func (m *Manager) waitForCleanup(ctx context.Context, victims []evicted) {
	var grace int64
	for _, e := range victims {
		grace = max(grace, e.grace)
	}
	graceWithMargin := time.Duration(grace) * time.Second * 3 / 2

	began := time.Now()
	limit := time.NewTimer(graceWithMargin + m.cfg.CleanupTimeout)
	defer limit.Stop()
	poll := time.NewTicker(m.cfg.CleanupPollInterval)
	defer poll.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-limit.C:
			m.cfg.Log.Warn("timed out waiting for evicted pods to terminate", "count", len(victims))
			return
		case <-poll.C:
			victims = slices.DeleteFunc(victims, func(e evicted) bool { return m.isGone(e.uid) })
			if len(victims) == 0 {
				return
			}
			if _, seen, _ := m.evaluate(ctx); m.cfg.Policy.mayThrash(seen) {
				m.killOverdue(victims, time.Since(began))
			}
		}
	}
}

// isGone reports whether a pod's worker has finished or no longer exists.
func (m *Manager) isGone(uid types.UID) bool {
	return !slices.ContainsFunc(m.cfg.Workers.Snapshot(), func(info lifecycle.Info) bool {
		return info.UID == uid && info.State < lifecycle.Finished
	})
}

// publish stores the node's conditions and reports any change.
func (m *Manager) publish(conditions []v1.NodeConditionType, seen observations, l layout) {
	crossings := m.crossings(seen, l)
	var why []string
	for _, c := range crossings {
		why = append(why, string(c.signal)+": "+c.text)
	}

	blocking := m.blocking(conditions, seen)

	m.mu.Lock()
	before := m.mu.conditions
	blockingChanged := !slices.Equal(m.mu.blocking, blocking)
	m.mu.blocking = blocking
	m.mu.conditions = conditions
	m.mu.crossings = crossings
	m.mu.Unlock()

	changed := !slices.Equal(before, conditions)
	if changed {
		m.cfg.Log.Warn("node pressure conditions changed", "conditions", conditions, "detail", strings.Join(why, "; "))
	}

	if changed || blockingChanged {
		m.cfg.Changed()
	}
}

// setUnrelieved records why eviction cannot relieve signals, and logs the new ones.
func (m *Manager) setUnrelieved(reasons map[Signal]string) {
	m.mu.Lock()
	before := m.mu.unrelieved
	m.mu.unrelieved = reasons
	m.mu.Unlock()
	for signal, why := range reasons {
		if before[signal] == "" {
			m.cfg.Log.Warn("cannot relieve node pressure", "signal", signal, "detail", why)
		}
	}
}
