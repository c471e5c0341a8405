package eviction

import v1 "k8s.io/api/core/v1"

// DiskThreshold returns the highest threshold, hard or soft, for the free bytes of a filesystem of
// that capacity.
func (p Policy) DiskThreshold(capacity int64) (bytes int64) {
	for _, t := range p.thresholds {
		if t.signal.resource() == v1.ResourceEphemeralStorage {
			bytes = max(bytes, t.value.of(capacity))
		}
	}
	return bytes
}
