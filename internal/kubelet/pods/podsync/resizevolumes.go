package podsync

import (
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// resizeVolumes gives each emptyDir in memory its size, which follows both its sizeLimit and the pod's memory limit.
func (r *run) resizeVolumes() error {
	applied := r.s.memorySizes(r.pod.UID)
	for _, v := range podvolumes.Used(r.pod) {
		if v.EmptyDir == nil {
			continue
		}
		size := podvolumes.MemorySize(r.pod, v.EmptyDir, r.node.Allocatable)
		if size == 0 || size == applied[v.Name] {
			continue
		}
		if err := r.s.cfg.ResizeMemory(r.pod.UID, v.Name, size); err != nil {
			return fmt.Errorf("cannot resize volume %q to %d bytes: %w", v.Name, size, err)
		}
		applied[v.Name] = size
	}
	return nil
}

// memorySizes returns podState.memorySizes, which only the pod's worker uses.
func (s *Syncer) memorySizes(uid types.UID) map[string]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.stateLocked(uid)
	if state.memorySizes == nil {
		state.memorySizes = map[string]int64{}
	}
	return state.memorySizes
}
