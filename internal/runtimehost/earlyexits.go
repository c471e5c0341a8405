package runtimehost

import (
	"context"
	"fmt"
	"time"

	taskevents "github.com/containerd/containerd/api/events"
	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// containerd reports an exit only after it has deleted the container's cgroups and unmounted its files.
// The bundled shim announces an exit before that clean-up, if the clean-up cannot change the result: it writes
// a file, and publishes an event. See runtime/shim/earlyexit.go.
const (
	earlyExitFile  = "early-exit.json"
	earlyExitTopic = "/tasks/early-exit"
)

// reportEarlyExit is an interceptor that reports an announced exit in the container's status, once its log is
// complete. Lists still show the container as running, so a stop or a removal waits for the clean-up.
func (c Config) reportEarlyExit(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if err := invoke(ctx, method, req, reply, conn, opts...); err != nil {
		return err
	}
	response, ok := reply.(*runtimeapi.ContainerStatusResponse)
	if !ok || response.GetStatus().GetState() != runtimeapi.ContainerState_CONTAINER_RUNNING {
		return nil
	}

	// A running container has a reason only if containerd has seen an OOM event for it.
	status := response.GetStatus()
	early, ok := readExit(c.criState("containers", status.GetId(), earlyExitFile))
	if ok && status.GetReason() == "" && hasNoWriter(status.GetLogPath()) {
		early.applyTo(status)
	}
	return nil
}

// hasNoWriter reports whether a file is known not to be open for writing. containerd writes the last lines of a log
// in the background, and then closes it. The kernel grants a read lease only on such a file; see fcntl(2).
func hasNoWriter(path string) bool {
	file, _, err := regularfile.Open(path, unix.O_NOFOLLOW)
	if err != nil {
		return false
	}
	defer file.Close() // also ends the lease
	_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	return err == nil
}

// followEarlyExits passes the pod of each announced exit to Config.ReportExit, until ctx is done.
// A lost announcement is harmless, because containerd's own event follows.
func (h *Host) followEarlyExits(ctx context.Context, conn *grpc.ClientConn) {
	for {
		err := h.receiveEarlyExits(ctx, conn)
		if !retry.Sleep(ctx, time.Second) {
			return
		}
		h.cfg.Log.Debug("cannot follow the shims' exits; subscribing again", "err", err)
	}
}

func (h *Host) receiveEarlyExits(ctx context.Context, conn *grpc.ClientConn) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	request := &eventsapi.SubscribeRequest{Filters: []string{fmt.Sprintf("topic==%q", earlyExitTopic)}}
	stream, err := eventsapi.NewEventsClient(conn).Subscribe(ctx, request)
	if err != nil {
		return err
	}
	for {
		envelope, err := stream.Recv()
		if err != nil {
			return err
		}
		var event taskevents.TaskExit
		if err := proto.Unmarshal(envelope.GetEvent().GetValue(), &event); err != nil {
			return err
		}
		// If the bundle is gone, the clean-up is over too.
		if t, err := h.cfg.task(event.GetContainerID()); err == nil {
			h.cfg.ReportExit(t.podUID)
		}
	}
}
