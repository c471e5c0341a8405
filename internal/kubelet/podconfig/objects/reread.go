package objects

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// rereads reports whether an object is reread periodically rather than watched.
func (s *Store) rereads(ref podvolumes.Ref) bool {
	isConfig := ref.Kind == podvolumes.RefConfigMap || ref.Kind == podvolumes.RefSecret
	return isConfig && s.cfg.Strategy != kubeletconfig.WatchChangeDetectionStrategy
}

// bypassesCache reports whether every read of an object goes to the API server.
func (s *Store) bypassesCache(ref podvolumes.Ref) bool {
	return s.rereads(ref) && s.cfg.Strategy == kubeletconfig.GetChangeDetectionStrategy
}

// invalidateLocked makes readers wait for the response to a new request. A pod is created after the
// objects that it references, so a new pod must not get an older response.
func (e *entry) invalidateLocked() {
	select {
	case <-e.ready:
		e.ready = make(chan struct{})
	default: // readers are already waiting
	}
	e.requestedAt = time.Now()
	e.requestIsFresh = false
	e.requestNow.Notify()
}

// beginRead records that a request is about to be sent, whose response is new enough for all
// current users. It reports whether readers are waiting for that response.
func (s *Store) beginRead(e *entry) (awaited bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.requestIsFresh = true
	select {
	case <-e.requestNow: // this request satisfies a pending signal
	default:
	}
	select {
	case <-e.ready:
		return e.unconfirmed
	default:
		return true
	}
}

// invalidated reports whether an entry needs a newer response than the request in flight can give.
func (s *Store) invalidated(e *entry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !e.requestIsFresh
}

// sleep waits for d, or until another request is needed or ctx is done.
func (e *entry) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-e.requestNow:
	}
}

// read gets the current version of an object, which is nil if the object does not exist.
func (s *Store) read(ctx context.Context, ref podvolumes.Ref) (runtime.Object, error) {
	object, err := s.client(ref).get(ctx, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", ref, err)
	}
	return object, nil
}

// reread reads an object once and waits until it expires or is invalidated.
func (s *Store) reread(ctx context.Context, e *entry) error {
	s.beginRead(e)
	object, err := s.read(ctx, e.ref)
	if err != nil {
		return err
	}
	s.update(e, object)
	if immutable(object) {
		return errAwaitUser
	}
	e.sleep(ctx, s.cfg.Age())
	return nil
}
