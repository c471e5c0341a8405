package cri

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Events calls handle for each container event, sequentially, until ctx is done or the stream
// fails, and returns the cause. The error is ErrNoEvents if the runtime has no event stream. handle
// must not block for long, because the runtime drops events for slow readers.
func (r *Runtime) Events(ctx context.Context, handle func(*runtimeapi.ContainerEventResponse)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := r.runtime.GetContainerEvents(ctx, &runtimeapi.GetEventsRequest{})
	for err == nil {
		var event *runtimeapi.ContainerEventResponse
		if event, err = stream.Recv(); err == nil {
			handle(event)
		}
	}
	switch {
	case errors.Is(err, io.EOF):
		return errors.New("container events: the runtime closed the stream")
	case status.Code(err) == codes.Unimplemented:
		return fmt.Errorf("container events: %w", ErrNoEvents)
	default:
		return fmt.Errorf("container events: %w", translate(err))
	}
}
