package objects

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Cached returns the last seen version of an acquired object, or nil. It never waits or sends a request.
func (s *Store) Cached(ref podvolumes.Ref) runtime.Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.mu.entries[ref]; e != nil {
		return e.object
	}
	return nil
}

// errUnknown is returned by Current for an object that is not acquired, or whose watch has failed.
var errUnknown = errors.New("the object's current state is unknown")

// Current returns an acquired object only if its state is known to be current. It sends a request only for
// an immutable object, whose deletion no watch reports.
func (s *Store) Current(ctx context.Context, ref podvolumes.Ref) (runtime.Object, error) {
	object, current := s.cachedIfCurrent(ref)
	switch {
	case !current:
		return nil, errUnknown
	case object == nil:
		return nil, apierrors.NewNotFound(resources[ref.Kind], ref.Name)
	case immutable(object):
		return s.client(ref).get(ctx, metav1.GetOptions{})
	default:
		return object, nil
	}
}

func (s *Store) cachedIfCurrent(ref podvolumes.Ref) (object runtime.Object, current bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.mu.entries[ref]
	if e == nil {
		return nil, false
	}
	if !e.synced || e.outage != nil {
		return nil, false
	}
	return e.object, true
}
