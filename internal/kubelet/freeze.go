package kubelet

import (
	"context"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumemanager"
)

// Freezer returns the freezer, which prevents pods from writing to a claim while it is copied.
func (k *Kubelet) Freezer() *freezer.Freezer { return k.pods.freezer }

func newFreezer(e *env, resources *resourceGroup) *freezer.Freezer {
	return freezer.New(freezer.Config{
		Cgroups:     resources.cgroups,
		Pods:        e.podView.notTerminated,
		Terminating: e.podView.isTerminating,
		Log:         e.logger("freezer"),
	})
}

// notTerminated returns the pods whose workers may have containers, including pods that are no
// longer desired.
func (v *podView) notTerminated() (pods []*v1.Pod) {
	for _, info := range v.pods.workers.Snapshot() {
		if info.State < lifecycle.Terminated && info.Pod != nil {
			pods = append(pods, info.Pod)
		}
	}
	return pods
}

// A thawingSyncer handles frozen pods, whose processes the freezer has suspended. The sync of a frozen
// pod waits until the pod is thawed. Its termination thaws it at once.
type thawingSyncer struct {
	podworker.Syncer
	freezer *freezer.Freezer
}

func (s thawingSyncer) SyncPod(ctx context.Context, pod, mirror *v1.Pod, status *observed.Status) (terminal bool, err error) {
	if err := s.freezer.WaitThawed(ctx, pod.UID); err != nil {
		return false, err
	}
	return s.Syncer.SyncPod(ctx, pod, mirror, status)
}

func (s thawingSyncer) SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error {
	if err := s.freezer.Release(ctx, pod); err != nil {
		return err
	}
	return s.Syncer.SyncTerminating(ctx, pod, status, grace)
}

// lockAwareVolumes makes a pod wait for its claims while the freezer has locked them.
type lockAwareVolumes struct {
	*volumemanager.Manager
	freezer *freezer.Freezer
}

// WaitForMount waits for the claims twice: before the mount, which may change the group of files, and after
// the mount, because a claim may have been locked meanwhile.
func (v lockAwareVolumes) WaitForMount(ctx context.Context, pod *v1.Pod) error {
	if err := v.freezer.WaitForClaims(ctx, pod); err != nil {
		return err
	}
	if err := v.Manager.WaitForMount(ctx, pod); err != nil {
		return err
	}
	return v.freezer.WaitForClaims(ctx, pod)
}
