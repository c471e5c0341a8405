package network

import (
	"context"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// settle determines the [state] for this start and closes s.settled. The writes that follow do not
// delay the start, which must succeed on a full disk.
func (s *Services) settle(ctx context.Context) error {
	last := s.state.Load()
	settings := s.cfg.Node.Network
	if s.cfg.APIFailed() {
		close(s.settled)
		<-ctx.Done()
		return nil
	}

	var next state
	ok := s.retry(ctx, func() (err error) {
		next, err = nextState(ctx, s.client, settings, last)
		return err
	})
	if !ok {
		return nil
	}

	s.state.Store(new(next))
	s.reportAccess()
	close(s.settled)

	if !settings.ServesLoadBalancers() && !next.LoadBalancersReleased {
		next.LoadBalancersReleased = s.retry(ctx, func() error { return releaseLoadBalancers(ctx, s.client) })
	}
	if last == nil || !last.equal(next) {
		s.retry(ctx, func() error { return saveState(s.cfg.Instance, next) })
	}
	<-ctx.Done()
	return nil
}

// retry repeats step until it succeeds, and reports false if ctx is done first.
func (s *Services) retry(ctx context.Context, step func() error) bool {
	for failures := 1; ; failures++ {
		err := step()
		if err == nil || ctx.Err() != nil {
			return err == nil
		}
		delay := retry.Backoff(failures, 200*time.Millisecond, time.Minute)
		s.cfg.Log.Warn("cannot update the state of the network", "err", err, "backoff", delay)
		if !retry.Sleep(ctx, delay) {
			return false
		}
	}
}
