package podsync

import (
	"errors"

	"k8s.io/apimachinery/pkg/types"
)

var errTerminated = errors.New("the pod has terminated")

// Restart makes the pod's next sync replace its sandbox, and with it every container, without
// backoff. The caller must trigger that sync, whose result the channel receives.
func (s *Syncer) Restart(uid types.UID) <-chan error {
	done := make(chan error, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.stateLocked(uid)
	state.restarts = append(state.restarts, done)
	return done
}

// restartCalls are the calls of Restart that one sync serves.
type restartCalls []chan<- error

func (s *Syncer) takeRestarts(uid types.UID) (calls restartCalls) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state := s.mu.pods[uid]; state != nil {
		calls = state.restarts
		state.restarts = nil
	}
	return calls
}

func (calls restartCalls) finish(err error) {
	for _, done := range calls {
		done <- err
	}
}
