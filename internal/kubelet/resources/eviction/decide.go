package eviction

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
)

// A history is the state carried from one observation to the next. Thresholds are identified by
// their index in the policy.
type history struct {
	crossedSince map[int]time.Time                  // when each currently crossed threshold was first crossed
	acted        map[int]bool                       // thresholds being acted on, which remain crossed until their minimum reclaim is met
	lastObserved map[v1.NodeConditionType]time.Time // when each condition was last observed
}

// A verdict is the outcome of one observation.
type verdict struct {
	conditions []v1.NodeConditionType // node conditions, sorted
	act        []int                  // indexes of the thresholds to act on, most urgent first
}

// decide evaluates the thresholds against observations made at now.
func (p *Policy) decide(h history, seen observations, now time.Time) (history, verdict) {
	next := history{crossedSince: map[int]time.Time{}, acted: map[int]bool{}, lastObserved: map[v1.NodeConditionType]time.Time{}}
	maps.Copy(next.lastObserved, h.lastObserved)
	var v verdict
	for i, t := range p.thresholds {
		if !t.crossed(seen, h.acted[i]) {
			continue
		}
		next.lastObserved[t.signal.condition()] = now
		since, wasCrossed := h.crossedSince[i]
		if !wasCrossed {
			since = now
		}
		next.crossedSince[i] = since
		if now.Sub(since) >= t.grace {
			next.acted[i] = true
			v.act = append(v.act, i)
		}
	}

	for condition, at := range next.lastObserved {
		if now.Sub(at) < p.transitionPeriod {
			v.conditions = append(v.conditions, condition)
		} else {
			delete(next.lastObserved, condition)
		}
	}
	slices.Sort(v.conditions)
	return next, v
}

// crossed reports whether less is available than the threshold requires. If withReclaim is set, the
// requirement includes the minimum reclaim: the extra amount to free once a threshold is crossed.
func (t threshold) crossed(seen observations, withReclaim bool) bool {
	return t.missing(seen, withReclaim) > 0
}

// missing returns how much must be freed to satisfy the threshold. It is 0 if the threshold is not
// crossed or the signal was not observed.
func (t threshold) missing(seen observations, withReclaim bool) int64 {
	o, known := seen[t.signal]
	if !known {
		return 0
	}
	want := t.value.of(o.capacity)
	if withReclaim && t.reclaim != nil {
		want += t.reclaim.of(o.capacity)
	}
	return max(want-o.available, 0)
}

// stillCrossed reports whether the pressure of t persists. That is so if a threshold in act causes the
// same node condition as t and is crossed, counting its minimum reclaim.
func (p *Policy) stillCrossed(act []int, t threshold, seen observations) bool {
	return slices.ContainsFunc(act, func(i int) bool {
		other := p.thresholds[i]
		return other.signal.condition() == t.signal.condition() && other.crossed(seen, true)
	})
}
