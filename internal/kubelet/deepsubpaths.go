package kubelet

import (
	"context"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A detachingSyncer detaches the subPath mounts that prevent the runtime from starting and stopping
// containers. It checks for them only after a failed sync and before a termination, so an idle node
// does not read the mount table.
type detachingSyncer struct {
	podworker.Syncer
	detachDeepSubPaths func()
}

func (s detachingSyncer) SyncPod(ctx context.Context, pod, mirror *v1.Pod, status *observed.Status) (terminal bool, err error) {
	terminal, err = s.Syncer.SyncPod(ctx, pod, mirror, status)
	if err != nil {
		s.detachDeepSubPaths()
	}
	return terminal, err
}

func (s detachingSyncer) SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error {
	s.detachDeepSubPaths()
	return s.Syncer.SyncTerminating(ctx, pod, status, grace)
}

func (s detachingSyncer) SyncOrphan(ctx context.Context, orphan observed.Pod) error {
	s.detachDeepSubPaths()
	return s.Syncer.SyncOrphan(ctx, orphan)
}
