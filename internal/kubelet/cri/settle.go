package cri

import (
	"context"
	"fmt"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// waitUntilStopped polls until runs returns false.
//
// CRI does not guarantee that a completed stop is visible immediately. containerd returns without
// waiting if a container's process is already gone but its exit is not yet recorded. That happens
// when the process exits by itself at that moment, or when the grace period expires while the exit
// is being handled. containerd's sandbox list also lags behind a stop. Callers inspect the pod next,
// and without the wait they would conclude that the pod cannot be stopped.
func waitUntilStopped(ctx context.Context, runs func(context.Context) (bool, error)) error {
	for attempt := 1; ; attempt++ {
		running, err := runs(ctx)
		if err != nil || !running {
			return err
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, 5*time.Millisecond, 500*time.Millisecond)) {
			return fmt.Errorf("the runtime still reports it as running: %w", ctx.Err())
		}
	}
}

func (r *Runtime) containerRuns(ctx context.Context, id string) (bool, error) {
	list, err := r.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{Id: id}})
	if err != nil {
		return false, translate(err)
	}
	for _, c := range list.GetContainers() {
		if c.GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING {
			return true, nil
		}
	}
	return false, nil
}

func (r *Runtime) sandboxRuns(ctx context.Context, id string) (bool, error) {
	list, err := r.runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{Filter: &runtimeapi.PodSandboxFilter{Id: id}})
	if err != nil {
		return false, translate(err)
	}
	for _, s := range list.GetItems() {
		if s.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			return true, nil
		}
	}
	return false, nil
}
