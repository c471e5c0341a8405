package pleg

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// Backoff for reopening the event stream.
const (
	minReconnect = 100 * time.Millisecond
	maxReconnect = 5 * time.Second
	// noEventsWait applies to a runtime without an event stream, which an upgrade may add.
	noEventsWait = time.Minute
)

// listen reads the event stream, and reopens it, until ctx is done.
func (g *Generator) listen(ctx context.Context) {
	wait := minReconnect
	var previousErr error
	for {
		opened := time.Now()
		g.inbox.streamOpened(opened)
		received := false
		err := g.cfg.Runtime.Events(ctx, func(e *runtimeapi.ContainerEventResponse) {
			if !received {
				g.metrics.streams.Inc()
				received = true
			}
			g.handleEvent(e)
		})
		g.inbox.streamBroke()
		if ctx.Err() != nil {
			return
		}
		if received || time.Since(opened) > maxReconnect {
			// The stream worked, so this is a new failure.
			wait = minReconnect
			previousErr = nil
		}
		g.logStreamEnd(err, previousErr)
		previousErr = err
		if errors.Is(err, observed.ErrNoEvents) {
			wait = noEventsWait
		} else {
			g.metrics.streamErrors.Inc()
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
		wait = min(2*wait, maxReconnect)
	}
}

// logStreamEnd logs the first of consecutive failures.
func (g *Generator) logStreamEnd(err, previousErr error) {
	switch {
	case errors.Is(err, observed.ErrNoEvents) && !errors.Is(previousErr, observed.ErrNoEvents):
		g.log.Info("runtime has no event stream; relisting more often instead")
	case previousErr == nil:
		g.log.Warn("runtime event stream failed; reconnecting", "err", err)
	}
}

// handleEvent marks the event's pod for inspection. The state in the event is ignored, because it
// may be stale.
func (g *Generator) handleEvent(e *runtimeapi.ContainerEventResponse) {
	now := time.Now()
	g.inbox.streamReceived(now)
	// The runtime's timestamp is wall clock time, which may have been set back since.
	g.metrics.latency.Observe(max(0, now.Sub(time.Unix(0, e.GetCreatedAt()))).Seconds())
	if uid := podUID(e); uid != "" {
		g.inbox.markStreamed(uid, urgencyOf(e))
	} else {
		g.inbox.markUnowned(e.GetContainerId())
	}
}

func urgencyOf(e *runtimeapi.ContainerEventResponse) urgency {
	kind := e.GetContainerEventType()
	isStart := kind == runtimeapi.ContainerEventType_CONTAINER_STARTED_EVENT
	isSandbox := e.GetContainerId() == e.GetPodSandboxStatus().GetId()
	switch {
	case kind == runtimeapi.ContainerEventType_CONTAINER_CREATED_EVENT, isStart && isSandbox:
		return preparatory
	case isStart:
		return containerStart
	default:
		return urgent
	}
}

// podUID returns the event's pod, or "" if the event names none, as after a sandbox was removed.
func podUID(e *runtimeapi.ContainerEventResponse) types.UID {
	if uid := e.GetPodSandboxStatus().GetLabels()[runtimelabels.PodUID]; uid != "" {
		return types.UID(uid)
	}
	for _, c := range e.GetContainersStatuses() {
		if uid := c.GetLabels()[runtimelabels.PodUID]; uid != "" {
			return types.UID(uid)
		}
	}
	return ""
}
