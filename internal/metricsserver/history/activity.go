package history

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history/archive"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// An activity is the history of disk I/O and CPU throttling. Each series is nil until its first
// sample, because most kubelets report none, and many pods have no CPU limit.
type activity struct{ read, written, throttled *series }

// add records rates that were measured in the window that ends at unixMilli.
func (a *activity) add(rates store.ActivityRates, unixMilli int64, window time.Duration) {
	start := (unixMilli - window.Milliseconds()) / 1000
	end := unixMilli / 1000
	if rates.Read != store.Unknown {
		allocated(&a.read).add(start, end, rounded(rates.Read))
	}
	if rates.Written != store.Unknown {
		allocated(&a.written).add(start, end, rounded(rates.Written))
	}
	if share := rates.ThrottledShare(); share != store.Unknown {
		const basisPoints = 100_00
		allocated(&a.throttled).add(start, end, rounded(share*basisPoints))
	}
}

// allocateFor creates each series for which an archived entry has a measured bucket.
func (a *activity) allocateFor(b *archive.Buckets) {
	if b[archive.Read].Seconds > 0 {
		allocated(&a.read)
	}
	if b[archive.Written].Seconds > 0 {
		allocated(&a.written)
	}
	if b[archive.Throttled].Seconds > 0 {
		allocated(&a.throttled)
	}
}

// allocated returns *s, which it creates if it is nil.
func allocated(s **series) *series {
	if *s == nil {
		*s = new(series)
	}
	return *s
}
