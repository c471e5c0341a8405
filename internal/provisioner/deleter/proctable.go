package deleter

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Backoff between failed cleaning attempts.
const (
	initialBackoff = time.Second
	maxBackoff     = 5 * time.Minute
)

// TableConfig configures a Table. All fields are required.
type TableConfig struct {
	// Clean makes one attempt, and returns a result with either Err or Proof.
	Clean func(ctx context.Context, task lifecycle.Task, progress Progress) lifecycle.Cleaning
	// Limit returns the maximum number of concurrent attempts.
	Limit func() int
	// Changed is called with the host path of a volume whose cleaning state has changed.
	Changed func(path string)
}

// A Table schedules the cleanings of a node and tracks their state. It runs at most one cleaning for
// each volume, which it knows by the ID of its [lifecycle.Record]. It runs a bounded number of
// cleanings at once, in FIFO order, and backs off after a failure.
//
//	queued ─► running ─► succeeded
//	   ▲          ▼
//	   └─ backoff ─ failed
//
// The table is in memory. A due cleaning is persisted in the volume's record, so an interrupted one
// is queued again after a restart. A Table is safe for concurrent use.
type Table struct {
	cfg  TableConfig
	wake notify.Signal

	mu      sync.Mutex      // guards the fields below, and those of the rows
	rows    map[string]*row // by record ID
	queue   []*row
	running int
}

// A row is the cleaning of one volume, across its attempts.
type row struct {
	task     lifecycle.Task
	state    lifecycle.Cleaning
	failures int
	cancel   context.CancelFunc // set while an attempt runs
	done     chan struct{}      // closed by the attempt when it ends
	dropped  bool               // set by Drop; the running attempt removes the row when it ends
}

// NewTable returns an empty table.
func NewTable(cfg TableConfig) *Table {
	return &Table{cfg: cfg, wake: notify.NewSignal(), rows: map[string]*row{}}
}

// Ensure returns the state of a task. It queues the task if it is new, or if it has failed and
// either the backoff has expired or its class was reconfigured.
func (t *Table) Ensure(task lifecycle.Task) lifecycle.Cleaning {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, known := t.rows[task.Record.ID]
	if !known {
		r = &row{}
		t.rows[task.Record.ID] = r
	}
	backoffExpired := !time.Now().Before(r.state.RetryAt)
	due := backoffExpired || !reflect.DeepEqual(task.Record.Class, r.task.Record.Class)
	isRetry := r.state.Err != nil && due
	if !known || isRetry {
		r.state = lifecycle.Cleaning{Progress: "queued"}
		t.queue = append(t.queue, r)
	}
	r.task = task
	t.wake.Notify()
	return r.state
}

// Drop cancels a cleaning, waits for it to stop, and removes it. It fails only if ctx is done
// first; the result is discarded even then.
func (t *Table) Drop(ctx context.Context, id string) error {
	t.mu.Lock()
	r := t.rows[id]
	if r == nil || r.cancel == nil {
		delete(t.rows, id)
		t.queue = slices.DeleteFunc(t.queue, func(o *row) bool { return o == r })
		t.mu.Unlock()
		return nil
	}

	r.dropped = true
	r.cancel()
	done := r.done
	t.mu.Unlock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the cleaner to stop: %w", ctx.Err())
	}
}

// Run starts queued tasks until ctx is done, which cancels the running ones.
func (t *Table) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.wake:
		}
		t.mu.Lock()
		for len(t.queue) > 0 && t.running < t.cfg.Limit() {
			r := t.queue[0]
			task := t.queue[0].task
			t.queue = t.queue[1:]
			if r.failures > 0 {
				// Another process may have written to the volume since the failed attempt.
				task.Record.Checkpoint = cleaner.Checkpoint{}
			}
			t.running++
			attemptCtx, cancel := context.WithCancel(ctx)
			r.cancel = cancel
			r.done = make(chan struct{})
			wg.Go(func() { t.attempt(attemptCtx, r, task) })
		}
		t.mu.Unlock()
	}
}

func (t *Table) attempt(ctx context.Context, r *row, task lifecycle.Task) {
	result := t.cfg.Clean(ctx, task, func(text string, checkpoint *cleaner.Checkpoint) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if text != "" {
			r.state.Progress = text
		}
		if checkpoint != nil {
			r.state.Checkpoint = checkpoint
		}
		t.cfg.Changed(r.task.Record.Path)
	})

	t.mu.Lock()
	defer t.mu.Unlock()
	if result.Err != nil {
		r.failures++
		result.RetryAt = time.Now().Add(retry.Backoff(r.failures, initialBackoff, maxBackoff))
	}

	r.cancel()
	r.state = result
	r.cancel = nil
	if r.dropped {
		delete(t.rows, task.Record.ID)
	}

	close(r.done)
	t.running--
	t.wake.Notify()
	t.cfg.Changed(r.task.Record.Path)
}
