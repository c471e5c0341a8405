package cri

import (
	"context"
	"fmt"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// StopContainer signals a container to stop and kills it after grace, rounded up to whole seconds;
// 0 kills it immediately. It returns once the runtime reports the container as stopped. A missing
// container is not an error.
func (r *Runtime) StopContainer(ctx context.Context, id string, grace time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout+max(0, grace))
	defer cancel()
	seconds := int64(max(0, grace+time.Second-1) / time.Second)
	_, err := r.runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: id, Timeout: seconds})
	if err := ignoreNotFound(translate(err)); err != nil {
		return fmt.Errorf("stop container %q: %w", id, err)
	}
	if err := waitUntilStopped(ctx, func(ctx context.Context) (bool, error) { return r.containerRuns(ctx, id) }); err != nil {
		return fmt.Errorf("wait for container %q to stop: %w", id, err)
	}
	return nil
}
