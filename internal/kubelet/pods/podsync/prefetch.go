package podsync

import (
	"context"
	"errors"

	v1 "k8s.io/api/core/v1"
)

// Prefetch makes a container's image available to a pod that has no worker yet, with the pod's
// credentials and pull policy. It makes one attempt and leaves backoff to the caller.
func (s *Syncer) Prefetch(ctx context.Context, pod *v1.Pod, c *v1.Container) error {
	// A running version of the pod may have the same UID, and its pull state must not change.
	candidate := *pod
	candidate.UID += "-prefetch"
	defer s.puller.forget(candidate.UID)
	defer s.starts.forget(candidate.UID)
	_, err := s.puller.ensure(ctx, &candidate, c)
	if failed, ok := errors.AsType[*startError](err); ok {
		return errors.New(failed.wait.Message)
	}
	return err
}
