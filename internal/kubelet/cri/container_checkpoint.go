package cri

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// CheckpointContainer writes the state of a running container to file. timeout is passed to the
// runtime in whole seconds; 0 means Config.Timeout.
func (r *Runtime) CheckpointContainer(ctx context.Context, id, file string, timeout time.Duration) error {
	if timeout == 0 {
		timeout = r.timeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout+r.timeout) // let the runtime's timeout fire first
	defer cancel()
	_, err := r.runtime.CheckpointContainer(ctx, &runtimeapi.CheckpointContainerRequest{
		ContainerId: id, Location: file, Timeout: int64(timeout / time.Second),
	})
	switch {
	case err == nil:
		return nil
	case status.Code(err) == codes.Unimplemented:
		return errors.New("the container runtime cannot checkpoint containers")
	default:
		return fmt.Errorf("checkpoint container %q: %w", id, translate(err))
	}
}
