// Package volumestats measures and caches the usage of every pod's volumes. It corresponds to the
// upstream kubelet's resource analyzer.
//
// A volume is measured as soon as it is mounted and then once per period. It has a fixed slot
// in the period (see slotOf), and the latest stats are persisted across restarts, so a
// node with many pods has no burst of work even at startup. Callers that need current stats, such
// as eviction, use Refresh, which shares one measurement per volume among all callers.
//
// Volumes are measured independently: every call starts when it is due, and only walks take turns, in
// package walks. When a measurement times out, the volume keeps its last
// stats, is marked stale, and is not measured again until the call returns. Neither other volumes
// nor shutdown wait for it. Very old stats are dropped rather than reported.
//
// Goroutines: Run owns the schedule and is woken by Trigger, Refresh and timers. It starts one
// goroutine per measurement, which outlives Run if it hangs. All other methods are safe for
// concurrent use, and only the Refresh methods block.
package volumestats

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// paths locates mounted volumes.
type paths interface {
	// Paths returns the host path of each mounted volume of a pod, by volume name. It must not block.
	Paths(uid types.UID) map[string]string
	// IsLost reports whether a volume has been unmounted from the path that Paths returned. It is called concurrently.
	IsLost(uid types.UID, volume string) bool
}

// measurer measures one volume. It is called concurrently, and a call may hang regardless of its
// context.
type measurer interface {
	Measure(ctx context.Context, path string) (podvolumes.Usage, error)
}

// events emits Kubernetes events. It must not block.
type events interface {
	Eventf(object runtime.Object, kind, reason, format string, args ...any)
}

// DefaultPeriod is upstream's default for volumeStatsAggPeriod.
const DefaultPeriod = time.Minute

// Config configures an Analyzer. Fields are required unless noted otherwise.
type Config struct {
	// Pods returns the desired pods, whether or not they are running. It must not block.
	Pods     func() []*v1.Pod
	Paths    paths
	Measurer measurer
	// ExpireWalks stops Measurer from reusing the walks that began before a time. It must not block. Optional.
	ExpireWalks func(time.Time)
	// ClaimSize returns the size of a claim's volume, or 0 if its filesystem's size applies. It must
	// not block. Optional.
	ClaimSize func(namespace, claim string) int64
	// Period is the interval between measurements of a volume. Default 1m. If it is negative,
	// volumes are measured only by Refresh.
	Period time.Duration
	// Timeout is when an unfinished measurement counts as hung: its stats become stale.
	// Default 2m, upstream's timeout for CSI. The measurement is
	// cancelled only after ten times as long, so that a walk of very many files can finish.
	Timeout time.Duration
	File    string // persists the stats across restarts; optional
	Metrics prometheus.Registerer
	Events  events // receives abnormal volume conditions; optional
	Log     *slog.Logger
}

func (c Config) withDefaults() Config {
	c.Period = cmp.Or(c.Period, DefaultPeriod)
	c.Timeout = cmp.Or(c.Timeout, 2*time.Minute)
	return c
}

// An Analyzer measures the volumes of one node.
type Analyzer struct {
	cfg       Config
	off       bool // periodic measuring is off; only Refresh measures
	wake      notify.Signal
	done      chan result
	durations *prometheus.HistogramVec

	// Owned by Run, without a lock.
	inFlight map[string]*attempt // by path, including hung attempts
	changed  bool                // the stats have changed since the last save

	mu struct {
		sync.Mutex
		pods map[types.UID]map[string]*volume // by pod UID and volume name
		// finished is closed and replaced whenever an attempt finishes or times out.
		finished chan struct{}
	}
}

// volume is the state of one volume of one pod.
type volume struct {
	path      string
	slot      types.UID // see slotOf
	usage     podvolumes.Usage
	measured  time.Time     // zero if never measured
	failed    error         // error of the last attempt, if any
	took      time.Duration // duration of the last attempt if it was a walk; see Analyzer.cost
	finished  time.Time     // when the last attempt finished; zero if there was none
	due       time.Time     // zero means immediately
	requested bool          // Refresh is waiting for it, so it is due now
	measuring bool
	attempts  int // number of attempts that have finished or timed out
}

// A volumeKey identifies a volume of a pod.
type volumeKey struct {
	uid  types.UID
	name string
}

// An attempt is one call of the measurer.
type attempt struct {
	volumes  []volumeKey // those that get the result
	cancel   context.CancelFunc
	started  time.Time
	timedOut bool // past Config.Timeout
}

// result is the outcome of an attempt.
type result struct {
	path  string
	usage podvolumes.Usage
	err   error
	took  time.Duration
}

// New returns an Analyzer. Call Run to start it.
func New(cfg Config) *Analyzer {
	off := cfg.Period < 0
	if off {
		cfg.Period = 0
		cfg.File = ""
	}
	a := &Analyzer{
		cfg: cfg.withDefaults(), off: off, wake: notify.NewSignal(), inFlight: map[string]*attempt{},
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "kubelet_volume_metric_collection_duration_seconds",
			Help:    "Duration in seconds of volume measurements, by method",
			Buckets: []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10},
		}, []string{"metric_source"}),
	}
	a.mu.pods = map[types.UID]map[string]*volume{}
	a.mu.finished = make(chan struct{})
	// Never closed: a hung attempt may finish after Run has returned.
	a.done = make(chan result)
	if a.cfg.Metrics != nil {
		a.cfg.Metrics.MustRegister(a.durations)
	}
	return a
}

// Trigger makes the Analyzer check for new pods now. It never blocks.
func (a *Analyzer) Trigger() { a.wake.Notify() }

// Volumes returns the cached stats of a pod's volumes in spec order, omitting volumes without
// stats. The capacity of an emptyDir is its sizeLimit even where the filesystem does not enforce
// it, because the pod is evicted beyond that limit.
func (a *Analyzer) Volumes(pod *v1.Pod) []podvolumes.Measurement {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	known := a.mu.pods[pod.UID]
	if len(known) == 0 {
		return nil
	}

	all := make([]podvolumes.Measurement, 0, len(known))
	for i := range pod.Spec.Volumes {
		source := &pod.Spec.Volumes[i]
		v := known[source.Name]
		if v == nil || !v.isWithin(retentionPeriods*a.cfg.Period, now) {
			continue
		}
		m := podvolumes.Measurement{
			Name:      source.Name,
			Usage:     withSizeLimit(source, v.usage),
			Time:      v.measured,
			Stale:     v.failed != nil || !v.isWithin(stalePeriods*a.cfg.Period, now),
			Claim:     workload.ClaimName(pod, source),
			Ephemeral: isEphemeral(source),
			Source:    kindOf(source),
		}
		if m.Claim != "" && a.cfg.ClaimSize != nil {
			m = withClaimSize(m, a.cfg.ClaimSize(pod.Namespace, m.Claim))
		}
		all = append(all, m)
	}
	return all
}

// isWithin reports whether the volume was measured no longer than age ago, allowing for the longer
// interval of slow volumes.
func (v *volume) isWithin(age time.Duration, now time.Time) bool {
	return !v.measured.IsZero() && now.Sub(v.measured) <= age+2*idleFactor*v.took
}
