// Package daemon supervises processes that outlive the agent: containerd and the DNS server.
//
// Such a process runs in its own session and writes its own log, and a later agent adopts it. How a
// process is found and probed is up to the caller; a [Supervisor] notices its exit, restarts it with
// backoff, and rotates its log.
//
// Run starts one goroutine for the log and one that waits for each process, and waits for them.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	maxBackoff = 30 * time.Second
	// stableUptime is how long a process must run for the backoff to reset.
	stableUptime = time.Minute
)

// ErrExited is the cause with which Monitor's context is canceled when the process exits.
var ErrExited = errors.New("exited")

// A Supervisor keeps one process running. All fields are required.
type Supervisor struct {
	// Name is the name of the process in messages.
	Name string
	// LogFile is the file to which the process appends.
	LogFile string
	// Backoff is the delay before the first restart. It doubles with each further failure.
	Backoff time.Duration

	// Ensure adopts or starts the process.
	Ensure func(context.Context) (*Process, error)
	// Monitor blocks while the process is healthy, and returns nil once its context is done. If it
	// returns an error instead, the next Ensure finds the process as Monitor left it.
	Monitor func(context.Context, *Process) error
	// Failed receives the reason for each restart. If it returns an error, Run returns that error
	// and does not restart the process.
	Failed func(error) error

	Log *slog.Logger
}

// Run supervises the process until ctx is done, and leaves it running.
func (s Supervisor) Run(ctx context.Context) error {
	var rotation sync.WaitGroup
	defer rotation.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rotator := logfile.New(logfile.Config{Path: s.LogFile, Log: s.Log})
	rotation.Go(func() { _ = rotator.Run(ctx) }) // always nil

	for failures := 1; ; failures++ {
		began := time.Now()
		cause := s.runOnce(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := s.Failed(cause); err != nil {
			return err
		}
		if time.Since(began) > stableUptime {
			failures = 1
		}
		delay := retry.Backoff(failures, s.Backoff, maxBackoff)
		s.Log.Warn("a supervised process is down; restarting it", "name", s.Name, "err", cause, "backoff", delay)
		if !retry.Sleep(ctx, delay) {
			return nil
		}
	}
}

// runOnce adopts or starts the process, and monitors it until it fails. It returns the cause of the
// failure. The result is meaningless if ctx is done.
func (s Supervisor) runOnce(ctx context.Context) error {
	p, err := s.Ensure(ctx)
	if err != nil {
		return err
	}
	defer p.Close()
	var waiter sync.WaitGroup
	defer waiter.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	waiter.Go(func() {
		if p.Wait(ctx) == nil {
			cancel(fmt.Errorf("%s %w", s.Name, ErrExited))
		}
	})
	if err := s.Monitor(ctx, p); err != nil {
		return err
	}
	return fmt.Errorf("%w (see %s)", context.Cause(ctx), s.LogFile)
}
