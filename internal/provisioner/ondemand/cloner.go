package ondemand

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	maxCloneBackoff = 30 * time.Second
	// cloneRestFactor is how many times the duration of a failed attempt must pass before the next one, while a pod has
	// the source. A large source that keeps changing would otherwise keep the disk busy.
	cloneRestFactor = 4
)

// A cloner creates the directories of clones in the background, one at a time, so that each is checked against
// the space that the previous one has left. Only Run's goroutine uses it.
type cloner struct {
	clone    func(context.Context, CloneRequest) (warnings []string, _ error)
	events   record.EventRecorder
	finished notify.Signal

	running  *cloneAttempt           // nil if there is none
	failures map[string]cloneFailure // by volume name
}

type cloneAttempt struct {
	volume, class string
	request       CloneRequest
	cancel        context.CancelFunc

	done     chan struct{} // closed by the attempt's goroutine, after it has set the fields below
	err      error
	duration time.Duration
}

// A cloneFailure describes the last failed attempt for a volume.
type cloneFailure struct {
	err   error
	count int
	// The next attempt is due at retryAt, or at restUntil if that is later and a pod has the source.
	retryAt, restUntil time.Time
}

func (c *cloner) isRunning(volume string) bool { return c.running != nil && c.running.volume == volume }

// status returns the error of a running attempt: errStale, or the last failure, which thus is reported only once.
func (c *cloner) status(volume string) error { return cmp.Or(c.failures[volume].err, errStale) }

// checkDue returns the reason why no attempt for a volume may start now, if there is one.
func (c *cloner) checkDue(ctx context.Context, volume string, r CloneRequest) error {
	last := c.failures[volume]
	switch now := time.Now(); {
	case c.running != nil:
		return cmp.Or(last.err, errors.New("the node is creating another clone"))
	case now.Before(last.retryAt):
		return last.err
	case now.Before(last.restUntil):
		if inUse, err := r.IsInUse(ctx); inUse || err != nil {
			return last.err
		}
	}
	return nil
}

// start begins an attempt, which outlives ctx.
func (c *cloner) start(ctx context.Context, v *volume, r CloneRequest) {
	claim := v.claim
	if c.failures[v.name].count == 0 {
		c.events.Eventf(claim, corev1.EventTypeNormal, reasonProvisioning, "Cloning claim %s", sourceOf(claim))
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	a := &cloneAttempt{volume: v.name, class: v.pool.class, request: r, cancel: cancel, done: make(chan struct{})}
	c.running = a
	go func() {
		defer c.finished.Notify()
		defer close(a.done)
		defer cancel()

		began := time.Now()
		warnings, err := c.clone(ctx, r)
		for _, warning := range warnings {
			c.events.Event(claim, corev1.EventTypeWarning, reasonProvisioning, warning)
		}
		a.err, a.duration = err, time.Since(began)
	}()
}

// collect records the result of an attempt that has ended. It must precede the read of the pools, so that the
// directory of a successful attempt is found there.
func (c *cloner) collect() {
	a := c.running
	if a == nil {
		return
	}
	select {
	case <-a.done:
	default:
		return
	}

	c.running = nil
	if a.err == nil {
		delete(c.failures, a.volume)
		return
	}
	count := c.failures[a.volume].count + 1
	c.failures[a.volume] = cloneFailure{
		err:       a.err,
		count:     count,
		retryAt:   time.Now().Add(retry.Backoff(count, firstRetry, maxCloneBackoff)),
		restUntil: time.Now().Add(cloneRestFactor * a.duration),
	}
}

// reserveIn shows the running attempt in a pool. Its directory is built in the purging directory, and is not to be purged.
func (c *cloner) reserveIn(p *pool) {
	a := c.running
	if a == nil {
		return
	}
	p.Purging = slices.DeleteFunc(p.Purging, func(name string) bool { return name == a.request.Name })
	if p.class == a.class {
		p.reserved[a.volume] = a.request.Record.Bytes
	}
}

// prune cancels and forgets the attempts for claims that no longer wait for a volume on this node.
func (c *cloner) prune(volumes []*volume) {
	isObsolete := func(name string) bool {
		return !slices.ContainsFunc(volumes, func(v *volume) bool { return v.name == name && v.claim != nil && v.pv == nil })
	}
	maps.DeleteFunc(c.failures, func(name string, _ cloneFailure) bool { return isObsolete(name) })
	if c.running != nil && isObsolete(c.running.volume) {
		c.running.cancel()
	}
}

// stop cancels the running attempt, and waits for its end.
func (c *cloner) stop() {
	if c.running != nil {
		c.running.cancel()
		<-c.running.done
	}
}
