package offsite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

const (
	// clockInterval is the longest sleep. The clock is read again after it, because the clock may have been
	// set or the host suspended. It is also the delay after the node's start, which gives the pods time to
	// start.
	clockInterval = time.Minute
	// firstBackoff and maxBackoff bound the delay after a run that has failed.
	firstBackoff = time.Minute
	maxBackoff   = 15 * time.Minute
	// A run that has lasted minOverlap no longer delays the next run, which stores the other applications.
	// maxRuns bounds the memory that this takes.
	minOverlap = 30 * time.Second
	maxRuns    = 4
	// resumeDelay is the shortest time from the start of a run to an extra run for the volumes that it lacks.
	resumeDelay = 5 * time.Minute
	// stopTimeout is how long an interrupted run may take to clean up.
	stopTimeout = 10 * time.Second
)

// SchedulerConfig configures a Scheduler. All fields are required.
type SchedulerConfig struct {
	Instance   *instance.Instance
	Repository string
	Schedule   cron.Schedule
	Log        *slog.Logger
}

// A Scheduler starts the runs. A run is one scheduled backup, in a process of its own. The methods of a
// Scheduler are safe for concurrent use.
type Scheduler struct {
	cfg SchedulerConfig

	mu   sync.Mutex // guards the field below
	last attempts
}

// attempts is what the agent knows of its runs, even if they could not record their status.
type attempts struct {
	// agentStart is when this agent started.
	agentStart time.Time
	// started and ended are the times of the last run. ended is zero while that run is in progress.
	started time.Time
	ended   time.Time
	// running counts the runs in progress.
	running int
	// succeeded is the start of the last run that exited with 0.
	succeeded time.Time
	// failures counts the runs that have failed since then.
	failures int
	// err is the message of the last run that has failed.
	err string
}

// NewScheduler returns a Scheduler. Call Run to start it.
func NewScheduler(cfg SchedulerConfig) *Scheduler {
	return &Scheduler{cfg: cfg, last: attempts{agentStart: time.Now()}}
}

// Period returns the time between the next two runs of a schedule.
func Period(schedule cron.Schedule) time.Duration {
	first := schedule.Next(time.Now())
	return schedule.Next(first).Sub(first)
}

// Run starts each run when it is due, until ctx is done. A run that was missed is due at once.
func (s *Scheduler) Run(ctx context.Context) error {
	var runs sync.WaitGroup
	defer runs.Wait()
	longestSleep := min(Period(s.cfg.Schedule), clockInterval)
	for delay := longestSleep; retry.Sleep(ctx, delay); {
		status, last := s.state()
		due := nextRun(s.cfg.Schedule, status, last, time.Now())
		if needsExtraRun(status, last, time.Now()) && !nodeaccess.IsBackingUp(ctx, s.cfg.Instance) {
			due = time.Now()
		}
		delay = min(time.Until(due), longestSleep)
		if delay <= 0 {
			started := s.begin()
			runs.Go(func() { s.attempt(ctx, started) })
		}
	}
	return nil
}

// state returns the recorded status, corrected by what the agent knows.
func (s *Scheduler) state() (Status, attempts) {
	s.mu.Lock()
	last := s.last
	s.mu.Unlock()

	status := LoadStatus(s.cfg.Instance, s.cfg.Repository)
	isFromFuture := status.Succeeded.After(time.Now())
	isOutdated := last.succeeded.After(status.Succeeded)
	hasSucceeded := !last.succeeded.IsZero()
	if hasSucceeded && (isOutdated || isFromFuture) {
		status.Succeeded = last.succeeded
		status.Failure = Failure{}
	}
	if status.Succeeded.After(last.started) && !isFromFuture { // A "holdfast backup --now" has succeeded since.
		last.failures = 0
	}
	if last.failures > 0 && status.Failure == (Failure{}) {
		status.Failure = Failure{Message: last.err, Hint: `run "holdfast backup --now" to see why`}
	}
	return status, last
}

// nextRun returns when the next run is due.
func nextRun(schedule cron.Schedule, status Status, last attempts, now time.Time) time.Time {
	if last.running >= maxRuns {
		return now.Add(clockInterval)
	}
	if last.running > 0 && last.ended.IsZero() {
		return schedule.Next(last.started.Add(max(minOverlap-Period(schedule), 0)))
	}
	if last.failures > 0 {
		if last.ended.After(now) {
			return now // the clock was set back
		}
		retryAt := last.ended.Add(retry.Backoff(last.failures, firstBackoff, maxBackoff))
		if regular := schedule.Next(last.ended); regular.Before(retryAt) {
			return regular
		}
		return retryAt
	}
	if status.Succeeded.IsZero() || status.Succeeded.After(now) {
		return now
	}
	return schedule.Next(status.Succeeded.Local())
}

// needsExtraRun reports whether a volume should not wait for the schedule: it has no backup, and the last run made
// no attempt at it. That happens if the run left it to a "holdfast backup --now" that was then interrupted.
func needsExtraRun(status Status, last attempts, now time.Time) bool {
	if last.running > 0 || last.failures > 0 || now.Sub(status.Succeeded) < resumeDelay {
		return false
	}
	return slices.ContainsFunc(status.Parts, func(p Part) bool {
		isVolume := p.Mode != ""
		isUntried := !p.Waiting.IsZero() && p.Failure == Failure{} && p.Skipped == ""
		return isVolume && isUntried && p.Time.IsZero()
	})
}

// begin records the start of a run.
func (s *Scheduler) begin() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last.started = time.Now().Round(0) // the schedule goes by the wall clock
	s.last.ended = time.Time{}
	s.last.running++
	return s.last.started
}

func (s *Scheduler) attempt(ctx context.Context, started time.Time) {
	err := s.runProcess(ctx)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.last.running--
	if started.Equal(s.last.started) {
		s.last.ended = time.Now().Round(0)
	}
	switch {
	case ctx.Err() != nil:
		// The agent is stopping, and has interrupted the run.
	case err == nil:
		s.cfg.Log.Info("the scheduled backup has finished", "duration", time.Since(started).Round(time.Millisecond))
		if started.After(s.last.succeeded) || started.Equal(s.last.started) {
			s.last.succeeded = started
		}
		s.last.failures = 0
	default:
		if s.last.failures == 0 || s.last.err != err.Error() {
			s.cfg.Log.Warn("the scheduled backup has failed; will retry", "err", err)
		}
		s.last.failures++
		s.last.err = err.Error()
	}
}

// runProcess runs one backup. It succeeds if the node's state was stored, even without some claims.
func (s *Scheduler) runProcess(ctx context.Context) error {
	// This is the agent's own binary, even if an upgrade has replaced the file.
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "--root-dir", s.cfg.Instance.Root, "backup", "--scheduled")
	cmd.Args[0] = "holdfast"
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}

	err := child.Run(cmd)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		message := strings.TrimPrefix(stderr.String(), "Error: ")
		oneLine := strings.Join(strings.Fields(message), " ")
		return errors.New(oneLine)
	}
	if err != nil {
		return fmt.Errorf("its process has ended: %w", err)
	}
	return nil
}
