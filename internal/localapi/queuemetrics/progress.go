package queuemetrics

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// A progress holds the start times of the items that a queue's workers are processing.
type progress struct {
	mu     sync.Mutex
	starts []time.Time
}

func (p *progress) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.starts = append(p.starts, time.Now())
}

// end removes the item that has just finished. A queue reports only how long it took, so it is the
// one whose age is closest to that.
func (p *progress) end(took time.Duration) {
	start := time.Now().Add(-took)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.starts) == 0 {
		return
	}
	closest := slices.MinFunc(p.starts, func(a, b time.Time) int { return cmp.Compare(a.Sub(start).Abs(), b.Sub(start).Abs()) })
	i := slices.Index(p.starts, closest)
	p.starts = slices.Delete(p.starts, i, i+1)
}

// ages returns the sum and the maximum of the items' ages.
func (p *progress) ages() (total, longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, start := range p.starts {
		age := time.Since(start)
		total += age
		longest = max(longest, age)
	}
	return total, longest
}
