package history

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	mi = 1 << 20
	gi = 1 << 30
)

// A shape is the course of a volume's used bytes. It is calm, apart from a trickle, until shapeBegins.
type shape struct {
	random  *rand.Rand
	trickle float64
	// added returns the bytes that the shape has added, a number of seconds after it began.
	added func(second float64) float64
}

const (
	shapeSize   = 200 * gi
	shapeBegins = 4000.0
)

// A forecast is what a Growth says at one reading, in bytes and seconds. NaN means no number.
type forecast struct {
	second          float64 // since the shape began
	available       float64
	rate, untilFull float64
}

// forecasts yields the forecast at each reading of a shape, for two hours or until the volume is full. A kubelet
// takes the readings, about once a minute.
func (s shape) forecasts(yield func(forecast) bool) {
	var f filesystem
	start := time.Unix(1_800_000_000, 0)
	for second := 60 * s.random.Float64(); second < shapeBegins+7200; second += 59 + 2*s.random.Float64() {
		used := s.trickle * second
		if second > shapeBegins {
			used += s.added(second - shapeBegins)
		}
		if used >= shapeSize {
			return
		}
		now := start.Add(time.Duration(second) * time.Second)
		f.add(now, &store.Filesystem{UsedBytes: int64(used), AvailableBytes: shapeSize - int64(used)})
		if second <= shapeBegins {
			continue
		}

		g := f.growth(Query{Now: now, Window: time.Hour})
		got := forecast{second - shapeBegins, shapeSize - used, ptr.Deref(g.BytesPerSecond, math.NaN()), math.NaN()}
		if g.TimeUntilFull != nil {
			got.untilFull = g.TimeUntilFull.Seconds()
		}
		if !yield(got) {
			return
		}
	}
}

// agrees reports whether every number of f fits a true rate.
func (f forecast) agrees(rate float64) bool {
	// A reading may be anywhere between two steps, which adds to the tolerance.
	const factor = tolerance * 1.25
	isClose := func(got, want float64) bool { return math.IsNaN(got) || got >= want/factor && got <= want*factor+1 }
	return isClose(f.rate, rate) && isClose(f.untilFull, f.available/rate)
}

func (f forecast) hasRate() bool { return !math.IsNaN(f.rate) }

func (f forecast) hasTime() bool { return !math.IsNaN(f.untilFull) }

// forShapes calls check with 200 shapes that have yet to get their function.
func forShapes(t *testing.T, check func(s shape) error) {
	seed := testkit.Seed(t)
	for run := range uint64(200) {
		s := shape{random: rand.New(rand.NewPCG(seed, run))}
		s.trickle = float64(s.random.IntN(2)) * s.between(1000, 10_000)
		if err := check(s); err != nil {
			t.Fatalf("shape %d, with a trickle of %.0f bytes a second: %v", run, s.trickle, err)
		}
	}
}

// between returns a number whose logarithm is uniformly distributed.
func (s shape) between(low, high float64) float64 {
	return low * math.Pow(high/low, s.random.Float64())
}

func TestForecastOfRampsAndSteps(t *testing.T) {
	forShapes(t, func(s shape) error {
		rate := shapeSize / s.between(240, 30*3600)
		period := 1.0
		if s.random.IntN(3) > 0 {
			period = s.between(30, 18*60)
		}
		s.added = func(second float64) float64 { return math.Ceil(second/period) * period * rate }
		// One step cannot be told from an import, and neither can two steps that are far apart.
		repeated := max(period, 60) + 61
		if period > established.Seconds()-120 {
			repeated += period
		}
		// A trend takes three steps. Steps that are out of time with the readings may take longer to look even.
		known := 4*max(period, 60) + 61
		for f := range s.forecasts {
			needsTime := f.second > known+established.Seconds() || f.available/rate < established.Seconds()/3
			if f.second > repeated && !f.agrees(rate) || f.second > known && (!f.hasRate() || needsTime && !f.hasTime()) {
				return fmt.Errorf("%.0f bytes a second, in steps of %.0f s: got %+v", rate, period, f)
			}
		}
		return nil
	})
}

func TestForecastOfOneImport(t *testing.T) {
	forShapes(t, func(s shape) error {
		size, duration := s.between(gi, shapeSize*0.9), s.between(1, 7*60)
		if s.random.IntN(4) == 0 {
			size = -size / 10 // a deletion
		}
		s.added = func(second float64) float64 { return min(second/duration, 1) * size }
		for f := range s.forecasts {
			var isRight bool
			switch {
			case f.second < duration+3*61:
				// While the import lasts, it gets a forecast only if it is about to fill the volume.
				isImminent := f.available/(size/duration) < tolerance*established.Seconds()
				isRight = !f.hasTime() || isImminent && size > 0 || f.agrees(s.trickle)
			case f.second < duration+established.Seconds()+3*61:
				isRight = f.agrees(s.trickle)
			default:
				isRight = f.agrees(s.trickle) && f.hasRate() && f.hasTime() == (s.trickle > 0)
			}
			if !isRight {
				return fmt.Errorf("%.0f bytes in %.0f s: got %+v", size, duration, f)
			}
		}
		return nil
	})
}

func TestNoForecastOfASawtooth(t *testing.T) {
	forShapes(t, func(s shape) error {
		height, period := s.between(gi, shapeSize*0.9), s.between(3*60, 25*60)
		s.added = func(second float64) float64 { return math.Mod(second, period) / period * height }
		for f := range s.forecasts {
			if f.second > minCleanups*period+61 && (f.hasRate() || f.hasTime()) {
				return fmt.Errorf("%.0f bytes every %.0f s: got %+v", height, period, f)
			}
		}
		return nil
	})
}

func TestNoForecastAfterGrowthHasStopped(t *testing.T) {
	forShapes(t, func(s shape) error {
		size, duration := s.between(gi, shapeSize*0.9), s.between(10*60, 90*60)
		s.added = func(second float64) float64 { return min(second/duration, 1) * size }
		for f := range s.forecasts {
			if f.second > duration+3*61 && !f.agrees(s.trickle) {
				return fmt.Errorf("%.0f bytes in %.0f s: got %+v", size, duration, f)
			}
		}
		return nil
	})
}

func TestForecastOfUnevenGrowth(t *testing.T) {
	forShapes(t, func(s shape) error {
		rate := shapeSize / s.between(3*3600, 300*3600)
		var total, last float64
		s.added = func(second float64) float64 {
			total += (second - last) * rate * (0.3 + 1.4*s.random.Float64())
			last = second
			return total
		}
		var readings, withTime int
		for f := range s.forecasts {
			if f.second < 2*established.Seconds() {
				continue
			}
			if !f.agrees(rate) {
				return fmt.Errorf("%.0f bytes a second: got %+v", rate, f)
			}
			readings++
			if f.hasTime() {
				withTime++
			}
		}
		if withTime < readings*9/10 {
			return fmt.Errorf("%.0f bytes a second: a forecast at %d of %d readings", rate, withTime, readings)
		}
		return nil
	})
}

func TestQuarterOfAVolumeEachMinute(t *testing.T) {
	for _, idle := range []int64{0, 5, 100} {
		var f filesystem
		var g *v1alpha1.Growth
		for minute := range idle + 4 {
			now, used := time.Unix(1_800_000_000+60*minute, 0), max(minute-idle, 0)*60*mi
			f.add(now, &store.Filesystem{UsedBytes: used, AvailableBytes: 240*mi - used})
			g = f.growth(Query{Now: now, Window: time.Hour})
		}
		if g == nil || ptr.Deref(g.BytesPerSecond, 0) != mi || !cmp.Equal(g.TimeUntilFull, &metav1.Duration{Duration: time.Minute}) {
			t.Errorf("after %d idle minutes: got %s, want 1 MiB a second and full in a minute", idle, cmp.Diff(g, nil))
		}
	}
}

func TestOneFilesystemHasOneForecast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.known.Put(partial("db", "1"))
		for second := int64(0); second <= 900; second += 30 {
			directory := func(claim string, inodes, used, available, capacity int64) store.Volume {
				return store.Volume{Claim: claim, Timestamp: time.Now(), Filesystem: store.Filesystem{
					UsedBytes: used, AvailableBytes: available, CapacityBytes: capacity, Inodes: inodes, InodesUsed: 1, InodesFree: inodes / 2,
				}}
			}
			onNode, inPool := 10*gi-second*mi, 2*gi-second*mi
			r.Stored("n1", nil, &store.Disk{
				Received: time.Now(),
				Node:     store.Filesystem{UsedBytes: 100*gi - onNode, AvailableBytes: onNode, CapacityBytes: 100 * gi, Inodes: 9000, InodesUsed: 4500, InodesFree: 4500},
				Pods: []store.PodDisk{{Namespace: "ns", Name: "db", Volumes: []store.Volume{
					directory("on-node", 9000, mi, onNode+60*mi, 100*gi), // measured a minute earlier
					directory("own-size", 9000, second*mi, gi-second*mi, gi),
					directory("pool-a", 1000, second*mi, inPool, 20*gi),
					directory("pool-b", 1000, mi, inPool+30*mi, 20*gi),
				}}},
			})
			time.Sleep(30 * time.Second)
		}
		q := Query{Now: time.Now(), Window: 15 * time.Minute}
		for claim, want := range map[string]time.Duration{
			"on-node": r.NodeGrowth("n1", q).TimeUntilFull.Duration, "own-size": 124 * time.Second, "pool-a": 1148 * time.Second, "pool-b": 1148 * time.Second,
		} {
			if got := r.VolumeGrowth("ns", claim, q).TimeUntilFull; got == nil || got.Duration != want {
				t.Errorf("%s is full in %v, want %v", claim, got, want)
			}
		}
	})
}

func TestNoForecastFromTheFirstMinutes(t *testing.T) {
	var f filesystem
	start := time.Unix(1_800_000_000, 0)
	for second := int64(0); second <= 900; second += 60 {
		now := start.Add(time.Duration(second) * time.Second)
		f.add(now, &store.Filesystem{UsedBytes: second * mi, AvailableBytes: 10*gi - second*mi})
		g := f.growth(Query{Now: now, Window: 15 * time.Minute})
		if hasForecast := g != nil && g.TimeUntilFull != nil; hasForecast != (second >= 600) {
			t.Errorf("after %d s: got %+v", second, g)
		}
	}
}

func TestRarelyWalkedVolume(t *testing.T) {
	var f filesystem
	start := time.Unix(1_800_000_000, 0)
	for second := int64(0); second <= 3300; second += 60 {
		now := start.Add(time.Duration(second) * time.Second)
		usage := store.Filesystem{UsedBytes: gi, AvailableBytes: (4000 - second) * mi}
		f.addVolume(&store.Volume{Timestamp: now.Truncate(30 * time.Minute), Filesystem: usage}, now.Add(20*time.Second))
	}

	q := Query{Now: start.Add(3320 * time.Second), Window: 50 * time.Minute, Buckets: true}
	for minute, mean := range f.used.read(q).Means {
		if mean == nil {
			t.Errorf("the history lacks minute %d", minute)
		}
	}
	q.Window = 15 * time.Minute
	switch g := f.growth(q); {
	case g == nil:
		t.Error("got no growth")
	case g.TimeUntilFull == nil:
		t.Errorf("the growth %+v has no forecast", g)
	case g.TimeUntilFull.Duration != 700*time.Second:
		t.Errorf("time until full: got %v, want %v", g.TimeUntilFull.Duration, 700*time.Second)
	}
}
