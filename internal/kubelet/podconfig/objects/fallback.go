package objects

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
)

// checkpoint serves the objects that a previous kubelet process stored. The error matches
// fs.ErrNotExist if an object is not stored. Calls may be concurrent and may read the disk.
type checkpoint interface {
	Object(ref podvolumes.Ref) (runtime.Object, error)
	Token(namespace, account string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error)
	Services(namespace string) ([]*v1.Service, error)
}

// unavailable reports whether err means that the API server did not respond or is temporarily
// unable to. NotFound and Forbidden are authoritative responses.
func unavailable(err error) bool {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return true
	}
	return apierrors.IsServiceUnavailable(err) || apierrors.IsServerTimeout(err) || apierrors.IsTimeout(err) ||
		apierrors.IsTooManyRequests(err) || apierrors.IsInternalError(err) || apierrors.IsUnexpectedServerError(err)
}

// fallbackTimer returns a channel that fires when a reader should stop waiting for ready and use
// the checkpoint: Config.Timeout after requestedAt. The channel is nil if there is no checkpoint.
func (s *Store) fallbackTimer(ready <-chan struct{}, requestedAt time.Time) (expired <-chan time.Time, stop func()) {
	if s.cfg.Checkpoint == nil {
		return nil, func() {}
	}
	select {
	case <-ready:
		return nil, func() {} // an expired timer would race with ready in the caller's select
	default:
	}
	timer := time.NewTimer(s.cfg.Timeout - time.Since(requestedAt))
	return timer.C, func() { timer.Stop() }
}

// fromCheckpoint returns the stored object if err means that the API server is unavailable.
func (s *Store) fromCheckpoint(ref podvolumes.Ref, err error) (runtime.Object, error) {
	if s.cfg.Checkpoint == nil || !unavailable(err) {
		return nil, err
	}
	object, storedErr := s.cfg.Checkpoint.Object(ref)
	if storedErr != nil {
		return nil, joinErrors(err, storedErr)
	}
	return object, nil
}

// joinErrors adds the checkpoint's error to the API server's, unless the object is merely not
// stored.
func joinErrors(err, storedErr error) error {
	if errors.Is(storedErr, fs.ErrNotExist) {
		return err
	}
	return fmt.Errorf("%w; %w", err, storedErr)
}

// Seen returns every acquired object that has been read from the API server, however long ago. A nil
// value is an object that does not exist.
func (s *Store) Seen() map[podvolumes.Ref]runtime.Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := make(map[podvolumes.Ref]runtime.Object, len(s.mu.entries))
	for ref, e := range s.mu.entries {
		if e.synced {
			seen[ref] = e.object
		}
	}
	return seen
}

// Tokens returns the cached tokens by their checkpoint key.
func (s *Store) Tokens() map[checkpointfile.Key]*authenticationv1.TokenRequest {
	s.tokens.mu.Lock()
	defer s.tokens.mu.Unlock()
	return maps.Clone(s.tokens.mu.cached)
}

// SeenServices is like Services, but does not wait: ok is false before the API server's first
// response. revision changes whenever any service does.
func (s *Store) SeenServices(namespace string) (list []*v1.Service, revision int64, ok bool) {
	revision = s.services.revision.Load()
	if !s.services.isSynced() {
		return nil, 0, false
	}
	list, err := s.services.visibleIn(namespace)
	return list, revision, err == nil
}
