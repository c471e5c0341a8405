// Package heapkeeper limits the process's resident memory once the node is running.
//
// Startup allocates about 100 MB of garbage. The Go runtime lets the heap double between
// collections, and an idle node allocates so little that it rarely collects again, so that memory
// would stay resident indefinitely. A Keeper leaves startup alone, for speed. It then lowers the GC
// percentage and periodically returns memory to the kernel when enough can be reclaimed.
//
// A Keeper changes process-wide runtime settings, so a process has at most one. An explicit GOGC is
// respected. Run starts no goroutines.
package heapkeeper

import (
	"context"
	"log/slog"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// gcPercent lets the heap grow by half between collections. An idle node then collects every
	// few minutes, for about 30 ms.
	gcPercent = 50
	// minReclaimBytes is the smallest gain that justifies a forced collection.
	minReclaimBytes = 6 << 20
	// settleDelay separates the check at readiness from the second one, by which time the pods that
	// were adopted or started with the node are running.
	settleDelay = 5 * time.Second
	// checkInterval separates all later checks.
	checkInterval = time.Minute
)

// Config configures a Keeper. Both fields are required.
type Config struct {
	// Ready is closed when startup is complete.
	Ready <-chan struct{}
	// Log receives the amount of memory returned, at debug level.
	Log *slog.Logger
}

// A Keeper periodically returns the process's unused heap to the kernel.
type Keeper struct {
	cfg         Config
	reclaimable func() int64 // estimates the bytes that free would return
	free        func()
}

// New returns a Keeper. Call Run to start it.
func New(cfg Config) *Keeper {
	return &Keeper{cfg: cfg, reclaimable: reclaimable, free: debug.FreeOSMemory}
}

// Run waits until the node is ready, then reclaims memory until ctx is done. It returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	select {
	case <-k.cfg.Ready:
	case <-ctx.Done():
		return nil
	}
	if os.Getenv("GOGC") == "" {
		before := debug.SetGCPercent(gcPercent)
		defer debug.SetGCPercent(before)
	}
	for wait := settleDelay; ; wait = checkInterval {
		k.reclaim()
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil
		}
	}
}

// reclaim forces a collection if that would return at least minReclaimBytes.
func (k *Keeper) reclaim() {
	before := k.reclaimable()
	if before < minReclaimBytes {
		return
	}
	k.free()
	k.cfg.Log.Debug("returned memory to the kernel", "freed", before-k.reclaimable())
}

// heapMetrics are the runtime metrics that reclaimable reads.
var heapMetrics = [...]string{
	"/memory/classes/heap/free:bytes",    // can be returned without a collection
	"/memory/classes/heap/objects:bytes", // allocated, including garbage
	"/gc/heap/live:bytes",                // live at the last collection
}

// reclaimable estimates the bytes that a collection would return: the free heap plus the
// allocations since the last collection, which are mostly garbage.
func reclaimable() int64 {
	var samples [len(heapMetrics)]metrics.Sample
	for i, name := range heapMetrics {
		samples[i].Name = name
	}
	metrics.Read(samples[:])
	free := samples[0].Value.Uint64()
	objects := samples[1].Value.Uint64()
	live := samples[2].Value.Uint64()
	return int64(free) + max(0, int64(objects)-int64(live))
}
