package kubelet

import (
	"context"
	"errors"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A blockedSyncer fails until its mount has been detached.
type blockedSyncer struct {
	podworker.Syncer
	err error
}

func (s *blockedSyncer) SyncPod(context.Context, *v1.Pod, *v1.Pod, *observed.Status) (bool, error) {
	return false, s.err
}

func (s *blockedSyncer) SyncTerminating(context.Context, *v1.Pod, *observed.Status, *int64) error {
	return s.err
}

func (s *blockedSyncer) SyncOrphan(context.Context, observed.Pod) error { return s.err }

func TestDetachingSyncer(t *testing.T) {
	blocked := errors.New("token too long")
	inner := &blockedSyncer{err: blocked}
	detached := 0
	s := detachingSyncer{inner, func() {
		inner.err = nil
		detached++
	}}

	_, first := s.SyncPod(t.Context(), nil, nil, nil)
	_, second := s.SyncPod(t.Context(), nil, nil, nil)
	inner.err = blocked
	terminating := s.SyncTerminating(t.Context(), nil, nil, nil)
	inner.err = blocked
	orphan := s.SyncOrphan(t.Context(), observed.Pod{})

	got, want := []error{first, second, terminating, orphan}, []error{blocked, nil, nil, nil}
	if !slices.Equal(got, want) {
		t.Errorf("got the errors %v, want %v", got, want)
	}
	if detached != 3 {
		t.Errorf("got %d checks, want 3: none after the successful sync", detached)
	}
}
