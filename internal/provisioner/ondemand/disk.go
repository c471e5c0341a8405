package ondemand

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A reader reads the node's pools with a timeout, so that a hung filesystem delays the other classes only
// once. Only Run's goroutine uses it.
type reader struct {
	node         dirpool.Node
	checkHostDir func(hostDir, mountDir string) error // may be nil
	log          *slog.Logger
	timeout      time.Duration
	reads        fscall.Tracker
}

func (r *reader) read(ctx context.Context, class dirpool.Class) (dirpool.Contents, error) {
	pool := class.Pool()
	if r.checkHostDir != nil {
		if err := r.checkHostDir(class.HostDir, string(pool)); err != nil {
			return dirpool.Contents{}, err
		}
	}

	contents, err := fscall.Do(ctx, &r.reads, string(pool), r.timeout, func() (dirpool.Contents, error) { return r.readOwn(pool) })
	if errors.Is(err, fscall.ErrTimeout) {
		err = fmt.Errorf("the filesystem of %s did not respond within %v", pool, r.timeout)
	}
	return contents, err
}

// readOwn reads a pool and registers it as the node's. It returns no volumes of a pool that is held, so
// that no step can touch them.
func (r *reader) readOwn(pool dirpool.Pool) (dirpool.Contents, error) {
	if err := r.node.Check(pool); err != nil {
		return dirpool.Contents{}, err
	}
	contents, err := pool.Read()
	if err == nil && contents.Initialized {
		// A failure is only logged: on a full disk, volumes must still be deleted.
		if err := r.node.Register(pool); err != nil {
			r.log.Warn("cannot register a pool", "dir", string(pool), "err", err)
		}
	}
	return contents, err
}

// parallelPurges is the number of volumes that are purged concurrently, so that a large volume does
// not block the rest and the disk is not saturated.
const parallelPurges = 4

// A purger erases volumes for good, in the background. It is safe for concurrent use.
type purger struct {
	attempted notify.Signal // notified after each attempt
	slots     chan struct{} // contains a token for each running attempt
	running   sync.WaitGroup

	mu   sync.Mutex
	last map[string]error // result of the last attempt, for each volume being purged
}

// ensure starts purging a volume unless that is in progress, and retries until it succeeds or ctx
// is done. It returns immediately, with the error of the last attempt.
func (p *purger) ensure(ctx context.Context, pool dirpool.Pool, name string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err, started := p.last[name]
	if !started {
		p.last[name] = nil
		p.running.Go(func() {
			for failures := 1; !p.attempt(ctx, pool, name); failures++ {
				if !retry.Sleep(ctx, retry.Backoff(failures, firstRetry, syncPeriod)) {
					return
				}
			}
		})
	}
	return err
}

// busy reports whether a purge of the volume may still touch the purging directory.
func (p *purger) busy(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, started := p.last[name]
	return started
}

// failing reports whether the last attempt to purge the volume has failed.
func (p *purger) failing(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last[name] != nil
}

func (p *purger) attempt(ctx context.Context, pool dirpool.Pool, name string) (done bool) {
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	err := pool.Purge(ctx, name)
	<-p.slots

	p.mu.Lock()
	defer p.mu.Unlock()
	p.last[name] = err
	if err == nil {
		delete(p.last, name)
	}
	p.attempted.Notify()
	return err == nil
}
