package helmchart

import (
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The backoff after a failure. For the first eagerAttempts, which take about ten minutes, it is at most
// eagerBackoff. In that time the operator is likely to fix the cause, or a missing image to arrive.
const (
	minBackoff    = 2 * time.Second
	eagerBackoff  = 30 * time.Second
	maxBackoff    = 5 * time.Minute
	eagerAttempts = 24
)

func backoff(failures int) time.Duration {
	if failures <= eagerAttempts {
		return retry.Backoff(failures, minBackoff, eagerBackoff)
	}
	return maxBackoff
}

// releaseState is what is known of a release besides its history.
type releaseState struct {
	// idleRevision is the number of the last revision on which no Helm process can be working. If that revision
	// is pending, it was interrupted. An operation ends by setting -1, and the next reconcile fills in the number.
	idleRevision int
	// step, started and cancel belong to the running operation, if there is one.
	step    step
	started time.Time
	cancel  context.CancelFunc

	// digest identifies the desired version, and is "" without a document. The other fields of this group
	// are reset when it changes.
	digest string
	// err is the error of the last attempt. It is nil if the failure is recorded in a revision.
	err      error
	failures int
	// notBefore is the end of the backoff.
	notBefore time.Time
	// isRepeating is set once an interrupted revision has been discarded.
	isRepeating bool

	// absentSince is when this process first noticed that the document is missing, or zero.
	absentSince time.Time
	departure   departure
	// blockedByImmutable is set if the last edit could not be applied because a field is immutable.
	blockedByImmutable bool

	objects objectState
}

func (s *releaseState) isRunning() bool { return s.cancel != nil }

func (s *releaseState) fail(err error) {
	s.err = err
	s.failures++
	s.notBefore = time.Now().Add(retry.Jitter(backoff(s.failures)))
}

func (s *releaseState) forgetFailures() {
	s.err = nil
	s.failures = 0
}

// setDigest forgets the failures after an edit, and cancels an operation that deploys the earlier version.
func (s *releaseState) setDigest(digest string) {
	if s.digest == digest {
		return
	}
	s.digest = digest
	s.isRepeating = false
	s.forgetFailures()
	s.notBefore = time.Time{}
	if s.step == stepInstall || s.step == stepUpgrade {
		s.cancel()
	}
}

// A result is the end of an operation.
type result struct {
	release   types.NamespacedName
	err       error
	cancelled bool
}

// retryAll ends every backoff, because what a release lacked may have appeared.
func (c *Controller) retryAll() {
	for _, state := range c.releases {
		state.notBefore = time.Time{}
	}
}

func (c *Controller) finish(r result) {
	state := c.releases[r.release]
	step := state.step
	state.cancel()
	state.cancel = nil
	state.step = stepNone
	state.idleRevision = -1

	switch {
	case r.cancelled:
		// The next reconcile plans the release again.
	case r.err != nil:
		c.cfg.Log.Warn("Helm failed", "op", step, "name", r.release.String(), "err", r.err)
		state.fail(fmt.Errorf("the %s failed: %w", step.noun(), r.err))
		if errors.Is(r.err, errRecorded) {
			state.err = nil
		}
	default:
		c.cfg.Log.Info("finished an operation on a release", "op", step, "name", r.release.String())
		state.isRepeating = step == stepDiscard
		state.forgetFailures()
		c.retryAll()
	}
}
