package prober

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	// minRetry and maxRetry bound the wait for a retry. They are about the intervals at which upstream syncs a new
	// and a settled pod, and each of those syncs probes an unready container.
	minRetry = time.Second
	maxRetry = time.Minute

	// A retry waits for the time that the container has had so far, divided by retryDivisor.
	retryDivisor = 4
	// A retry also waits for restFactor times the duration of the last probe, so that a heavy probe does not slow the start.
	restFactor = 10

	// minAlignedPeriod is the shortest period for which a shift by half a second does not matter.
	minAlignedPeriod = 5 * time.Second

	// sharedTick is the interval at which most probes of healthy containers run. It divides the usual periods.
	sharedTick = 5 * time.Second
)

// A schedule decides when one run of a container is probed, and which outcomes count.
//
// Upstream probes on a timer that is older than the container, so its first probe comes up to a period after the initial
// delay. Programs depend on that slack without knowing it. A schedule takes the most favourable case for each outcome:
//
//   - Regular probes run once per period, and only their failures count. Those that can kill begin a whole period
//     after the delay, so a container gets its delay plus failureThreshold periods.
//   - Retries run in between while the container has not started or is not ready. Their successes count like any other.
//     As upstream, a sync of the pod brings a retry, because the container may have waited for what caused the sync.
type schedule struct {
	kind  kind
	probe *v1.Probe
	// earliest is the end of the initial delay, measured from the container's start. No probe runs before it.
	earliest time.Time
	// counted is the end of the initial delay, measured from the end of the postStart hook. The periods that
	// precede a kill are counted from it.
	counted time.Time

	since  time.Time // when begin was called
	due    time.Time // of the next regular probe
	retry  time.Time // of the next retry; zero for none
	rested time.Time // the earliest time for a retry

	lastOK  bool // the last outcome that counted
	streak  int  // how many consecutive probes had that outcome
	passing bool // the last streak that reached its threshold was one of successes
}

// begin plans the first probe. now is when the container has finished its hook, and passed any startup probe
// that this probe waits for.
func (s *schedule) begin(now time.Time) {
	s.since = now
	s.due = latest(s.earliest, now)
	if s.kind == startup {
		s.retry, s.rested = s.due, s.due
	}
	if s.kind != readiness {
		s.due = latest(s.counted, now).Add(period(s.probe))
	}
}

// next returns the time of the next probe.
func (s *schedule) next() time.Time {
	if !s.retry.IsZero() && s.retry.Before(s.due) {
		return s.retry
	}
	return s.due
}

// hasten moves the next retry to the earliest time, unless the container is on its way to a success threshold.
func (s *schedule) hasten() {
	if !s.retry.IsZero() && !s.lastOK {
		s.retry = s.rested
	}
}

// isRegular reports whether a probe that began at that time, and is not recorded yet, is a regular one.
func (s *schedule) isRegular(began time.Time) bool { return !began.Before(s.due) }

// skip plans the probe that follows one without an outcome.
func (s *schedule) skip(began time.Time) {
	s.retry = time.Time{}
	if s.isRegular(began) {
		s.due = began.Add(period(s.probe))
	}
}

// record counts a probe's outcome and plans the next probe. It reports whether the outcome has reached its threshold.
func (s *schedule) record(ok bool, began, ended time.Time) (decided bool) {
	if ok != s.lastOK {
		s.lastOK, s.streak = ok, 0
	}
	wasPassing := s.passing
	if ok || s.isRegular(began) {
		s.streak++
		threshold := s.probe.FailureThreshold
		if ok {
			threshold = s.probe.SuccessThreshold
		}
		decided = s.streak >= int(threshold)
		if decided {
			s.passing = ok
		}
		s.due = s.nextDue(began)
	}

	s.retry = time.Time{}
	if s.kind != liveness && !s.passing {
		s.rested = ended.Add(max(minRetry, restFactor*ended.Sub(began)))
		s.retry = latest(s.rested, ended.Add(s.retryDelay(began, wasPassing)))
	}
	return decided
}

// retryDelay returns the wait after a probe that has left the container unready.
func (s *schedule) retryDelay(began time.Time, wasPassing bool) time.Duration {
	age := began.Sub(s.since)
	switch {
	case age < minRetry || wasPassing:
		return minRetry // upstream syncs the pod after the start, and after the loss of readiness
	case s.lastOK:
		return maxRetry // a success threshold asks for a time of good health
	default:
		return min(max(age/retryDivisor, minRetry), maxRetry)
	}
}

// nextDue returns the time of the regular probe that follows a probe which began at now. The probes of healthy
// containers move to a common tick, so that they wake the node together: to the preceding sharedTick if
// that divides their period, and otherwise to the nearest whole second. Exec probes are too heavy to be
// run in bursts, and results count toward a threshold at their exact period.
func (s *schedule) nextDue(now time.Time) time.Time {
	interval := period(s.probe)
	due := now.Add(interval)
	if !s.lastOK || s.streak < int(s.probe.SuccessThreshold) || s.probe.Exec != nil || interval < minAlignedPeriod {
		return due
	}
	tick := time.Second
	if interval%sharedTick == 0 {
		tick = sharedTick
	}
	// The half second also keeps a probe on its tick if the timer has fired early.
	return notify.Align(due.Add(time.Second/2-tick), tick, 0)
}

func period(probe *v1.Probe) time.Duration { return seconds(max(probe.PeriodSeconds, 1)) }

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
