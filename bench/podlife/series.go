package podlife

import (
	"math"
	"slices"
	"time"
)

// A Series holds repeated measurements of one quantity.
type Series []time.Duration

// Quantile returns the q-quantile by nearest rank, or 0 if the series is empty.
func (s Series) Quantile(q float64) time.Duration {
	if len(s) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(s))
	rank := int(math.Ceil(q * float64(len(sorted))))
	return sorted[min(max(rank, 1), len(sorted))-1]
}
