package eviction

import (
	"slices"
	"time"
)

const (
	// lookahead is how far ahead a filling disk is extrapolated. If the disk would cross a threshold
	// by then, all layers are measured, so that the pods can be ranked as soon as it does.
	lookahead = time.Minute
	// minRoundInterval is the shortest time between the rounds for a filling disk.
	minRoundInterval = time.Second
	// onset is how long after the crossing of a threshold every loss counts, so that slow growth gets a rate too.
	onset = 30 * time.Second
)

// A diskLoss records when a disk last lost more space or inodes than is ordinary. Only a later measurement
// can show the cause. The zero value is ready for use.
type diskLoss struct {
	at    time.Time
	peaks map[int]int64 // by threshold, the most that has been available since its last loss
}

func (d *diskLoss) update(p *Policy, h history, seen observations) {
	if d.peaks == nil {
		d.peaks = map[int]int64{}
	}
	for i, t := range p.thresholds {
		o, known := seen[t.signal]
		if !known || !t.signal.isDisk() {
			continue
		}
		least := t.shortage(seen, false).noise()
		if o.at.Sub(h.crossedSince[i]) < onset {
			least = 1
		}
		d.peaks[i] = max(d.peaks[i], o.available)
		if d.peaks[i]-o.available >= least {
			d.at, d.peaks[i] = o.at, o.available
		}
	}
}

// nextCrossing returns when a disk will cross a threshold if it keeps filling as it did between before and now.
// It returns the zero time if no disk will within lookahead.
func (p *Policy) nextCrossing(before, now observations) (first time.Time) {
	for _, t := range p.thresholds {
		o, known := now[t.signal]
		consumed := before[t.signal].available - o.available
		if !known || !t.signal.isDisk() || consumed <= 0 || t.crossed(now, false) {
			continue
		}
		headroom := o.available - t.value.of(o.capacity)
		left := float64(o.at.Sub(before[t.signal].at)) * float64(headroom) / float64(consumed)
		if left > float64(lookahead) {
			continue
		}
		if at := o.at.Add(max(time.Duration(left), minRoundInterval)); first.IsZero() || at.Before(first) {
			first = at
		}
	}
	return first
}

// predatesLoss reports whether the usage of a volume or a layer is older than the last loss. A volume that cannot
// be measured does not count.
func (m *Manager) predatesLoss(s Signal, l layout) bool {
	_, containsLayers := l.contains(s)
	for _, pod := range m.running() {
		for _, v := range m.cfg.Volumes.Volumes(pod) {
			counts := v.Ephemeral && v.Source == emptyDir || persistentName(pod, &v) != ""
			if counts && !v.Stale && v.AsOf().Before(m.loss.at) {
				return true
			}
		}
		if containsLayers && m.cfg.Layers != nil && slices.ContainsFunc(m.cfg.RunningContainers(pod.UID), m.layerPredatesLoss) {
			return true
		}
	}
	return false
}

func (m *Manager) layerPredatesLoss(container string) bool {
	layer, ok := m.cfg.Layers.Layer(container)
	return ok && layer.Time.Time.Before(m.loss.at)
}
