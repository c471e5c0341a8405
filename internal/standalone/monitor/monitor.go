// Package monitor follows a standalone node's problems over time. It evaluates them once a minute,
// and shares each result between the gauge, the record of past problems and its subscribers. Package
// rules decides what is a problem.
//
// Each evaluation, including that of "holdfast status", reads the objects again, because watches would cost an
// idle node memory. Container exits are too short to sample, so they come from the kubelet's journal.
//
// Run starts no goroutines. A Monitor is safe for concurrent use.
package monitor

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// period is the time between evaluations. Each evaluation reads the API's workloads, which an idle node should rarely do.
const period = time.Minute

// maxWithheld bounds how long an outage of the API delays a new problem that an annotation may silence.
// After that time, a missed alarm is the greater risk.
const maxWithheld = 10 * time.Minute

// maxIncomplete is how long evaluations may fail before that is an error. It is shorter than period, so
// that two evaluations suffice.
const maxIncomplete = 45 * time.Second

// Config configures a Monitor. All fields are required.
type Config struct {
	// Evaluate returns the current problems. It is called concurrently.
	Evaluate func(context.Context) []health.Problem
	// Ready is closed when the node has started. Until then, or for one period, problems are
	// expected and are not recorded.
	Ready <-chan struct{}
	// File stores the past problems. Its directory is created when it is first written.
	File string
	Log  *slog.Logger
}

// A Monitor records the problems of one node. It is a prometheus.Collector.
type Monitor struct {
	cfg         Config
	subscribers []func([]health.Problem)

	mu        sync.Mutex // guards the fields below, and is held while subscribers are called
	recording bool
	// current is the last recorded result, without the silenced problems.
	current []health.Problem
	// last is current plus the silenced problems. Until the first result is recorded, it has the ongoing
	// problems of the last process.
	last     []health.Problem
	episodes episodes
	// inherited are the problems that were ongoing when the last process stopped. See [unmeasured].
	inherited      []health.Problem
	recordingSince time.Time
	// outageSince is when the evaluations began to lack the API. It is zero if the last evaluation had the API.
	outageSince time.Time
	// incompleteSince is like outageSince, but does not count a slow start.
	incompleteSince time.Time
	saveErr         error
}

// New returns a Monitor that records nothing until Run is called.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg} }

// Subscribe registers a function that receives the whole list after every evaluation, with the silenced
// problems. Only confirmed problems call for an alert.
// Calls do not overlap; they must not block, modify the list or call the Monitor. Subscribe must precede Run.
func (m *Monitor) Subscribe(subscriber func([]health.Problem)) {
	m.subscribers = append(m.subscribers, subscriber)
}

// Run evaluates periodically until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	restored, err := load(m.cfg.File)
	if err != nil {
		m.cfg.Log.Warn("cannot read past problems; starting without them", "err", err)
	}
	m.mu.Lock()
	m.episodes = restored
	m.inherited = withoutForecasts(restored.ongoing())
	m.last = slices.Clone(m.inherited)
	m.mu.Unlock()

	select {
	case <-m.cfg.Ready:
	case <-time.After(period):
	case <-ctx.Done():
		return nil
	}
	m.setRecording(true)
	defer m.save()
	defer m.setRecording(false) // Components report problems while they stop, which must not be recorded.

	tick := notify.NewTicker(period)
	defer tick.Stop()
	var saved time.Time
	for {
		m.Problems(ctx)
		if time.Since(saved) >= saveInterval && m.save() {
			saved = time.Now()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (m *Monitor) setRecording(on bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recording = on
	m.recordingSince = time.Now()
}

// Problems evaluates the problems now, and returns them as Record does.
func (m *Monitor) Problems(ctx context.Context) []health.Problem {
	phase := m.Phase()
	return m.Record(ctx, phase, m.cfg.Evaluate(ctx))
}

// A Phase is how far the node had started when an evaluation began.
type Phase struct {
	recording bool
	ready     bool // whether the evaluation can read the API's objects
}

// Phase returns the current phase. An evaluation calls Phase before it reads anything, because the node
// may become ready while the evaluation runs.
func (m *Monitor) Phase() Phase {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.cfg.Ready:
		return Phase{recording: m.recording, ready: true}
	default:
		return Phase{recording: m.recording}
	}
}

// Record stores the result of an evaluation that ran under ctx. It returns the node's problems, sorted,
// and each with the time at which it began. It records no problem that is silenced or may be silenced, and
// no result of an evaluation that was cancelled or began before the recording.
func (m *Monitor) Record(ctx context.Context, phase Phase, problems []health.Problem) []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	problems = slices.Clone(problems)
	recording := phase.recording && m.recording
	isSlowStart := recording && !phase.ready
	lacksAPI := isSlowStart || health.Has(problems, health.StatusIncomplete)
	if lacksAPI {
		retainSilences(m.last, problems)
		problems = append(problems, unverified(m.last, problems)...)
	}
	if recording {
		m.inherited = unmeasured(m.inherited, problems, time.Since(m.recordingSince))
		problems = append(problems, m.inherited...)
	}
	if m.saveErr != nil && !health.Has(problems, health.HistoryNotSaved) {
		problems = append(problems, health.Problem{
			Code: health.HistoryNotSaved, Severity: health.Warning, File: m.cfg.File, Message: m.saveErr.Error(),
			Hint: "make the directory writable, or free disk space",
		})
	}
	if ctx.Err() == nil {
		m.escalateLocked(problems)
	}
	health.Sort(problems)
	if !recording || ctx.Err() != nil {
		return problems
	}
	problems, withheld := m.withholdLocked(problems, lacksAPI)
	shown, silenced := health.SplitSilenced(problems)
	m.episodes.update(shown, time.Now())
	m.current = shown
	m.last = slices.Concat(shown, silenced)
	for _, subscriber := range m.subscribers {
		subscriber(slices.Concat(shown, silenced))
	}
	all := slices.Concat(shown, withheld, silenced)
	health.Sort(all[:len(shown)+len(withheld)])
	return all
}

// escalateLocked makes it an error that evaluations keep failing, because any other error would go unnoticed.
func (m *Monitor) escalateLocked(problems []health.Problem) {
	i := slices.IndexFunc(problems, func(p health.Problem) bool { return p.Code == health.StatusIncomplete })
	if i < 0 {
		m.incompleteSince = time.Time{}
		return
	}
	m.incompleteSince = cmp.Or(m.incompleteSince, time.Now())
	if time.Since(m.incompleteSince) >= maxIncomplete {
		problems[i].Severity = health.Error
	}
}

// withholdLocked splits problems into those to record now and those to withhold. Without the API, an
// evaluation cannot read the annotation that may silence a problem, so a new problem of an API object is
// withheld for up to maxWithheld. The problem of a pod is never withheld, because the kubelet has the pod's
// annotations.
func (m *Monitor) withholdLocked(problems []health.Problem, lacksAPI bool) (recorded, withheld []health.Problem) {
	if !lacksAPI {
		m.outageSince = time.Time{}
		return problems, nil
	}
	m.outageSince = cmp.Or(m.outageSince, time.Now())
	if time.Since(m.outageSince) >= maxWithheld {
		return problems, nil
	}

	known := keysOf(m.last)
	for _, p := range problems {
		mayBeSilenced := !p.Silenced && isOfAPIObject(p) && p.Object.Kind != "Pod"
		if mayBeSilenced && !known[p.Key()] {
			withheld = append(withheld, p)
		} else {
			recorded = append(recorded, p)
		}
	}
	return recorded, withheld
}

// isOfAPIObject reports whether a problem is that of an object in the API, rather than of its manifest.
func isOfAPIObject(p health.Problem) bool {
	mayLackNamespace := p.Code == health.ResourceNotReady || p.Code == health.APIServiceUnavailable
	return mayLackNamespace || (p.Object.Namespace != "" && p.File == "")
}

// unverified returns the problems of API objects that are in before but missing from now, which is the result
// of an evaluation without the API. These problems are retained, because an outage does not end them.
func unverified(before, now []health.Problem) []health.Problem {
	present := keysOf(now)
	return slices.DeleteFunc(slices.Clone(before), func(p health.Problem) bool {
		return !isOfAPIObject(p) || present[p.Key()]
	})
}

// retainSilences marks the problems in now that were silenced before. An evaluation without the API
// cannot read the annotations that silence them.
func retainSilences(before, now []health.Problem) {
	_, silenced := health.SplitSilenced(before)
	wasSilenced := keysOf(silenced)
	for i, p := range now {
		if wasSilenced[p.Key()] {
			now[i].Silenced = true
		}
	}
}

func keysOf(problems []health.Problem) map[health.Key]bool {
	keys := make(map[health.Key]bool, len(problems))
	for _, p := range problems {
		keys[p.Key()] = true
	}
	return keys
}

// unmeasured returns the inherited problems that this process cannot have found again yet, because
// it has not been running long enough to measure the usage, or to see the events, behind them.
func unmeasured(inherited, now []health.Problem, running time.Duration) []health.Problem {
	const (
		// controllerRetry allows a controller to fail again. Its earlier events are lost.
		controllerRetry = 30 * time.Second
		measurement     = 90 * time.Second
		forecast        = 12 * time.Minute
	)
	present := keysOf(now)
	return slices.DeleteFunc(inherited, func(p health.Problem) bool {
		var needs time.Duration
		switch p.Code {
		case health.PodCreateFailed:
			needs = controllerRetry
		case health.ProbeCannotRun, health.VolumeFull, health.VolumeOverSize:
			needs = measurement
		case health.VolumeFilling, health.NodeDiskFilling:
			needs = forecast
		default:
		}
		return running >= needs || present[p.Key()] || hasFilled(p, now)
	})
}

// hasFilled reports whether the shortage that a forecast predicts is among the current problems.
func hasFilled(forecast health.Problem, now []health.Problem) bool {
	return slices.ContainsFunc(now, func(p health.Problem) bool {
		isShortage := p.Code == health.VolumeFull || p.Code == health.VolumeOverSize || p.Code == health.ResourcePressure
		return isForecast(forecast) && isShortage && p.Object == forecast.Object
	})
}

func isForecast(p health.Problem) bool {
	return p.Code == health.VolumeFilling || p.Code == health.NodeDiskFilling
}

// withoutForecasts replaces the messages that say when a disk will be full. Those of the last process are out of date,
// but their problems go on, so that a restart causes no notification.
func withoutForecasts(inherited []health.Problem) []health.Problem {
	for i, p := range inherited {
		if isForecast(p) {
			inherited[i].Message = "it was filling up before the node restarted, and there is no new forecast yet"
		}
	}
	return inherited
}

// Current returns the result of the last recorded evaluation, which must not be modified.
func (m *Monitor) Current() []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.current
}

// Ongoing returns the recorded problems that have not ended. Until the first evaluation is recorded,
// these are the problems of the last process.
func (m *Monitor) Ongoing() []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.episodes.ongoing()
}

// Past returns the problems that ended within the last week, the most recent first.
func (m *Monitor) Past() []control.PastProblem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.episodes.ended()
}

// save writes the episodes if they have changed, and reports whether they had.
func (m *Monitor) save() bool {
	m.mu.Lock()
	changed := m.episodes.changed || m.saveErr != nil
	list := slices.Clone(m.episodes.list)
	m.episodes.changed = false
	m.mu.Unlock()
	if !changed {
		return false
	}
	// The file is written without the lock, because a slow disk must not delay a report.
	err := store(m.cfg.File, list)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.saveErr = err
	return true
}
