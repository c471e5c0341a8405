package podsync

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// A backoff tracks exponential backoffs by pod and key. The delay starts at first and doubles up to
// max. The delay starts over if a failure comes more than reset after the last attempt. As upstream,
// the first failure has no delay.
//
// It is safe for concurrent use.
type backoff struct {
	first, max, reset time.Duration

	mu struct {
		sync.Mutex
		pods map[types.UID]map[string]delay
	}
}

type delay struct {
	length time.Duration
	since  time.Time // time of the last increase
}

func newBackoff(first, longest, reset time.Duration) *backoff {
	b := &backoff{first: min(first, longest), max: longest, reset: reset}
	b.mu.pods = map[types.UID]map[string]delay{}
	return b
}

// until returns the end and the length of the backoff for a failure at failed, or zeros if there is
// none.
func (b *backoff) until(pod types.UID, key string, failed time.Time) (time.Time, time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	d, ok := b.mu.pods[pod][key]
	if !ok || b.expired(d, failed) {
		return time.Time{}, 0
	}
	return failed.Add(d.length), d.length
}

// lengthen records a new attempt after a failure at failed.
func (b *backoff) lengthen(pod types.UID, key string, failed, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	d, ok := b.mu.pods[pod][key]
	if !ok || b.expired(d, failed) {
		d.length = b.first
	} else {
		d.length = min(d.length*2, b.max)
	}
	d.since = now
	if b.mu.pods[pod] == nil {
		b.mu.pods[pod] = map[string]delay{}
	}
	b.mu.pods[pod][key] = d
}

func (b *backoff) expired(d delay, failed time.Time) bool { return failed.Sub(d.since) > b.reset }

// forget drops a pod's backoffs.
func (b *backoff) forget(pod types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.mu.pods, pod)
}
