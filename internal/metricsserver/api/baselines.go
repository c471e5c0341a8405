package api

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
)

const (
	// baselineAge is how long a client has to start a watch after a list or another watch.
	baselineAge = 30 * time.Second
	// baselineBudget bounds the number of objects in all baselines, which then take about 8 MB. Each baseline counts as at least
	// baselineMinimum.
	baselineBudget  = 200_000
	baselineMinimum = 200
)

// baselines issues the resource versions of metrics.holdfast.dev, and briefly stores a baseline for each: the
// objects that a client has at that version. Usage changes many times a second, so there is no log of changes
// to resume from. A watch instead resends the current objects, and reports the other objects of its baseline
// as deleted.
type baselines struct {
	// version starts at the time in microseconds, so that other replicas are unlikely to issue the same versions.
	version atomic.Uint64

	mu     sync.Mutex // guards the fields below
	recent []baseline // oldest first
	size   int        // in objects, as baselineBudget counts them
	expiry *time.Timer
}

type baseline struct {
	key     baselineKey
	objects []inventory.Meta
	saved   time.Time
}

// A baselineKey includes the selection, so that a client learns only names that it may list.
type baselineKey struct {
	// selection identifies the kind, names and selectors of the query. It is a digest, so that long
	// selectors cannot take memory beyond the budget.
	selection [sha256.Size]byte
	version   uint64
}

func keyOf(q *query, version uint64) baselineKey {
	selection := fmt.Appendf(nil, "%q %q %q %q %q %t %q", q.kind.Kind, q.namespace, q.name, q.labels, q.fields, q.names == nil, q.names)
	return baselineKey{sha256.Sum256(selection), version}
}

func newBaselines() *baselines {
	b := new(baselines)
	b.version.Store(uint64(time.Now().UnixMicro()))
	return b
}

func (b *baselines) nextVersion() uint64 { return b.version.Add(1) }

// save retains objects. The newest baseline is retained even if it exceeds the budget.
func (b *baselines) save(key baselineKey, objects []inventory.Meta) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.size += max(len(objects), baselineMinimum)
	for len(b.recent) > 0 && (b.size > baselineBudget || time.Since(b.recent[0].saved) > baselineAge) {
		b.size -= max(len(b.recent[0].objects), baselineMinimum)
		b.recent = slices.Delete(b.recent, 0, 1)
	}
	b.recent = append(b.recent, baseline{key, objects, time.Now()})
	if b.expiry == nil {
		b.expiry = time.AfterFunc(baselineAge, b.release)
	} else {
		b.expiry.Reset(baselineAge)
	}
}

// release frees the memory of all baselines once the newest has expired.
func (b *baselines) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.recent) > 0 && time.Since(b.recent[len(b.recent)-1].saved) >= baselineAge {
		b.recent = nil
		b.size = 0
	}
}

// find returns the objects of a baseline. It prefers the newest baseline with the key, because a watch
// may have saved a baseline under the version that the watch started from.
func (b *baselines) find(key baselineKey) ([]inventory.Meta, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, saved := range slices.Backward(b.recent) {
		if saved.key == key {
			return saved.objects, true
		}
	}
	return nil, false
}
