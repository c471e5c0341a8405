package objects

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// rereads reports whether an object is reread periodically rather than watched.
func (s *Store) rereads(ref podvolumes.Ref) bool {
	return (ref.Kind == podvolumes.RefConfigMap || ref.Kind == podvolumes.RefSecret) &&
		s.cfg.Strategy != kubeletconfig.WatchChangeDetectionStrategy
}

// bypassesCache reports whether every read of an object goes to the API server.
func (s *Store) bypassesCache(ref podvolumes.Ref) bool {
	return s.rereads(ref) && s.cfg.Strategy == kubeletconfig.GetChangeDetectionStrategy
}

// invalidateLocked makes readers wait for the response to a new request. A pod is created after the
// objects that it references, so a new pod must not get an older response.
func (e *entry) invalidateLocked() {
	select {
	case <-e.known:
		e.known = make(chan struct{})
	default: // readers are already waiting
	}
	e.requestedAt, e.fresh = time.Now(), false
	e.again.Notify()
}

// syncEntry rereads, polls or watches an object, depending on its kind. It returns nil when it
// should be called again.
func (s *Store) syncEntry(ctx context.Context, e *entry) error {
	switch {
	case s.rereads(e.ref):
		return s.reread(ctx, e)
	case s.cfg.PollClaims && (e.ref.Kind == podvolumes.RefClaim || e.ref.Kind == podvolumes.RefPersistentVolume):
		return s.poll(ctx, e)
	default:
		return s.follow(ctx, e)
	}
}

// reread reads an object once and waits until it expires or is invalidated.
func (s *Store) reread(ctx context.Context, e *entry) error {
	s.mu.Lock()
	e.fresh = true
	s.mu.Unlock()
	object, err := s.client(e.ref).get(ctx)
	switch {
	case apierrors.IsNotFound(err):
		s.update(e, nil)
	case err != nil:
		return fmt.Errorf("read %s: %w", e.ref, err)
	default:
		s.update(e, object)
		if immutable(object) {
			return errImmutable
		}
	}
	old := time.NewTimer(s.cfg.Age())
	defer old.Stop()
	select {
	case <-ctx.Done():
	case <-old.C:
	case <-e.again:
	}
	return nil
}
