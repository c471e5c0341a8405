package store

import "math"

// Total returns the sum of a pod's running containers, without swap. It reports false if one of them
// has no usage, because the sum would be too low. p may be nil.
func (p *Pod) Total() (Usage, bool) {
	if p == nil || len(p.Containers) == 0 {
		return Usage{}, false
	}
	for i := range p.Pending {
		if p.Pending[i].Gap != gapNoSample { // A finished container has gapNoSample, and does not count.
			return Usage{}, false
		}
	}
	oldest := p.Oldest()
	total := Usage{Swap: Unknown, UnixMilli: oldest.UnixMilli, Window: oldest.Window}
	for i := range p.Containers {
		total.CPU += min(p.Containers[i].CPU, math.MaxInt64-total.CPU)
		total.Memory += min(p.Containers[i].Memory, math.MaxInt64-total.Memory)
	}
	return total, true
}
