package journal

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// totalLimit is the size of the journal, in bytes.
	totalLimit = 32 << 20
	// minCharge is the least that an exit counts against totalLimit, which thereby limits their number too.
	minCharge = 64 << 10
	maxAge    = 30 * 24 * time.Hour
	// loopGap is the longest time between two exits of one series: three times the longest crash backoff.
	loopGap = 15 * time.Minute
)

// A series identifies the exits of one crash loop.
type series struct {
	workload                health.Object
	container, cause, image string
	first                   int64
}

func (e Exit) series() series {
	return series{e.Workload(), e.Container, e.Cause, e.ImageID, e.First.UnixNano()}
}

// counted returns e as the next exit of the series that it continues, or as the first of a new series.
func (e Exit) counted(exits []Exit) Exit {
	for _, last := range slices.Backward(Entries(exits)) {
		e.First, e.Count = last.First, last.Count+1
		if e.series() == last.series() && e.Ended.Sub(last.Ended).Abs() <= loopGap {
			return e
		}
	}
	e.First, e.Count = e.Ended, 1
	return e
}

// Entries returns the last exit of each series, in the order of exits.
func Entries(exits []Exit) []Exit {
	counts := seriesCounts(exits)
	return slices.DeleteFunc(slices.Clone(exits), func(e Exit) bool { return e.Count < counts[e.series()] })
}

func seriesCounts(exits []Exit) map[series]int {
	counts := map[series]int{}
	for _, e := range exits {
		counts[e.series()] = max(counts[e.series()], e.Count)
	}
	return counts
}

// trim splits exits, which are sorted by time, into those that fit the limits beside added and the rest.
//
// The earlier exits of series are removed first, because each series' last exit still counts them. Among
// equals, the namespace that uses the most loses the oldest exit of its largest workload.
func trim(exits []Exit, added Exit, limit int64) (retained, removed []Exit) {
	total := added.charge()
	usage := map[health.Object]int64{added.Workload(): total}
	namespaces := map[string]int64{added.Namespace: total}
	for _, e := range exits {
		if added.Ended.Sub(e.Ended) > maxAge {
			removed = append(removed, e)
			continue
		}
		retained = append(retained, e)
		total += e.charge()
		usage[e.Workload()] += e.charge()
		namespaces[e.Namespace] += e.charge()
	}

	counts := seriesCounts(retained)
	counts[added.series()] = added.Count
	superseded := func(e Exit) int { return min(counts[e.series()]-e.Count, 1) }
	for total > limit && len(retained) > 0 {
		victim := slices.MaxFunc(retained, func(a, b Exit) int {
			return cmp.Or(
				cmp.Compare(superseded(a), superseded(b)),
				cmp.Compare(namespaces[a.Namespace], namespaces[b.Namespace]),
				cmp.Compare(usage[a.Workload()], usage[b.Workload()]),
			)
		})
		total -= victim.charge()
		usage[victim.Workload()] -= victim.charge()
		namespaces[victim.Namespace] -= victim.charge()
		removed = append(removed, victim)
		retained = slices.DeleteFunc(retained, victim.isSameRun)
	}
	return retained, removed
}

func (e Exit) charge() int64 { return max(e.size, minCharge) }

func (e Exit) isSameRun(other Exit) bool { return e.ContainerID == other.ContainerID }
