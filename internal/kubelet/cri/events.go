package cri

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// declineWindow is the time within which a runtime that ends an empty stream without an error has
// declined it. CRI-O does that unless enable_pod_events is set.
const declineWindow = 5 * time.Second

// Events calls handle for each container event, sequentially, until ctx is done or the stream
// fails, and returns the cause. The error is ErrNoEvents if the runtime has no event stream. handle
// must not block for long, because the runtime drops events for slow readers.
func (r *Runtime) Events(ctx context.Context, handle func(*runtimeapi.ContainerEventResponse)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	opened := time.Now()
	received := false
	stream, err := r.runtime.GetContainerEvents(ctx, &runtimeapi.GetEventsRequest{})
	for err == nil {
		var event *runtimeapi.ContainerEventResponse
		event, err = stream.Recv()
		if err == nil {
			received = true
			handle(event)
		}
	}
	declined := errors.Is(err, io.EOF) && !received && time.Since(opened) < declineWindow
	switch {
	case status.Code(err) == codes.Unimplemented, declined:
		return fmt.Errorf("container events: %w", ErrNoEvents)
	case errors.Is(err, io.EOF):
		return errors.New("container events: the runtime closed the stream")
	default:
		return fmt.Errorf("container events: %w", translate(err))
	}
}
