package notifier

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// HeartbeatName identifies the heartbeat's URL to an operator.
const HeartbeatName = "notifications.heartbeatURL"

const (
	// maxEvaluationAge is the age of the last evaluation at which heartbeats stop. A working agent
	// evaluates its problems once a minute.
	maxEvaluationAge = 3 * time.Minute
	// beatRetry is the time after which a heartbeat that has failed is repeated.
	beatRetry = 15 * time.Second
)

// HeartbeatConfig configures a Heartbeat.
type HeartbeatConfig struct {
	// Interval is the longest time between two heartbeats.
	Interval time.Duration
	// BeatsAtChange adds a heartbeat whenever the first error begins or the last error ends.
	BeatsAtChange bool
	// Beat sends a heartbeat. In the State that it receives, only Errors and Warnings are set.
	Beat func(context.Context, State) error
	// Report receives the problem of a heartbeat that fails.
	Report func([]health.Problem)
	Log    *slog.Logger
}

// A Heartbeat reports to an outside service that the node is alive.
type Heartbeat struct {
	cfg    HeartbeatConfig
	latest mailbox
}

// NewHeartbeat returns a Heartbeat that sends nothing until Run is called.
func NewHeartbeat(cfg HeartbeatConfig) *Heartbeat {
	return &Heartbeat{cfg: cfg, latest: newMailbox()}
}

// Observe passes on the result of an evaluation. It does not block, and calls must not overlap.
func (h *Heartbeat) Observe(problems []health.Problem) { h.latest.put(problems) }

// Run sends heartbeats from the first evaluation until ctx is done.
func (h *Heartbeat) Run(ctx context.Context) error {
	var (
		state     State
		evaluated time.Time
		due       <-chan time.Time // nil while no evaluation is recent
		lastErr   error
	)
	for {
		select {
		case <-ctx.Done():
			return nil
		case problems := <-h.latest:
			wasFailing := state.isFailing()
			evaluated = time.Now()
			state = stateOf(problems)
			isNews := h.cfg.BeatsAtChange && state.isFailing() != wasFailing
			isScheduled := due != nil
			if isScheduled && !isNews {
				continue
			}
		case <-due:
			if time.Since(evaluated) > maxEvaluationAge {
				due = nil
				continue
			}
		}

		// The next heartbeat is a tenth early, so that a slow request does not make it late.
		due = time.After(h.cfg.Interval / 10 * 9)
		err := h.cfg.Beat(ctx, state)
		if err != nil && h.cfg.Interval > 2*beatRetry {
			due = time.After(beatRetry)
		}
		h.report(err, lastErr)
		lastErr = err
	}
}

// report reports a problem if two heartbeats in a row have failed, and clears the problem otherwise.
func (h *Heartbeat) report(err, lastErr error) {
	if err != nil && lastErr == nil {
		h.cfg.Log.Warn("cannot send the heartbeat; retrying", "err", err)
	}
	if err == nil || lastErr == nil {
		h.cfg.Report(nil)
		return
	}
	h.cfg.Report([]health.Problem{failure(HeartbeatName, err)})
}

// stateOf returns the codes of the confirmed problems.
func stateOf(problems []health.Problem) State {
	var state State
	for _, p := range problems {
		if p.Silenced || !p.Confirmed {
			continue
		}
		if p.IsError() {
			state.Errors = append(state.Errors, p.Code)
		} else {
			state.Warnings = append(state.Warnings, p.Code)
		}
	}
	slices.Sort(state.Errors)
	slices.Sort(state.Warnings)
	return State{Errors: slices.Compact(state.Errors), Warnings: slices.Compact(state.Warnings)}
}
