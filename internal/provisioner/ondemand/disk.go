package ondemand

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A reader reads pools with a deadline, so that a filesystem that hangs holds up the
// other classes once and no more. It belongs to the goroutine of Run.
type reader struct {
	timeout time.Duration
	hung    map[dirpool.Pool]chan reading // reads that were given up and may still run
}

type reading struct {
	contents dirpool.Contents
	err      error
}

func (r *reader) read(ctx context.Context, pool dirpool.Pool) (dirpool.Contents, error) {
	if last, ok := r.hung[pool]; !ok || len(last) > 0 {
		delete(r.hung, pool)
		done := make(chan reading, 1)
		go func() { // a system call cannot be cancelled: this may outlive Run
			contents, err := pool.Read()
			done <- reading{contents, err}
		}()
		select {
		case got := <-done:
			return got.contents, got.err
		case <-ctx.Done():
			return dirpool.Contents{}, ctx.Err()
		case <-time.After(r.timeout):
			r.hung[pool] = done
		}
	}
	return dirpool.Contents{}, fmt.Errorf("the filesystem of %s has not answered within %v", pool, r.timeout)
}

// parallelPurges is how many volumes are deleted at once: a large one does not hold up
// the rest, and the disk is not swamped.
const parallelPurges = 4

// A purger empties the trash in the background. Any goroutine may use it.
type purger struct {
	tried   notify.Signal // rung after each try
	slots   chan struct{} // holds a token for each try under way
	running sync.WaitGroup

	mu   sync.Mutex
	last map[string]error // by the name of each volume at work: how its last try ended
}

// ensure has a volume purged, again and again until that works or ctx is done. It
// returns at once, with the error of the last try.
func (p *purger) ensure(ctx context.Context, pool dirpool.Pool, name string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err, started := p.last[name]
	if !started {
		p.last[name] = nil
		p.running.Go(func() {
			for failures := 1; !p.try(ctx, pool, name); failures++ {
				if !retry.Sleep(ctx, retry.Backoff(failures, firstRetry, period)) {
					return
				}
			}
		})
	}
	return err
}

// busy reports whether a purge of the volume may still touch the trash.
func (p *purger) busy(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, started := p.last[name]
	return started
}

func (p *purger) try(ctx context.Context, pool dirpool.Pool, name string) (done bool) {
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	err := pool.Purge(ctx, name)
	<-p.slots

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last[name] = err; err == nil {
		delete(p.last, name)
	}
	p.tried.Notify()
	return err == nil
}
