package objects

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Cached returns the last seen version of a held object, or nil. It never waits or sends a request.
func (s *Store) Cached(ref podvolumes.Ref) runtime.Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.mu.entries[ref]; e != nil {
		return e.object
	}
	return nil
}
