package runtimehost

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// exitFile is the file in a bundle to which a shim writes the container's exit status. Before containerd deletes
// the bundle, the bundled shim copies the file; see runtime/shim/exitstatus.go.
const exitFile = "exit.json"

// criContainer returns a path in the CRI service's directory for a container, which outlasts a reboot.
func (s store) criContainer(id, name string) string {
	return s.path("io.containerd.grpc.v1.cri", "containers", id, name)
}

// restoreExit is an interceptor that reports the true exit status of a container that has ended while containerd
// was down. A Job would otherwise run again.
func (c Config) restoreExit(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if err := invoke(ctx, method, req, reply, conn, opts...); err != nil {
		return err
	}
	response, ok := reply.(*runtimeapi.ContainerStatusResponse)
	if !ok {
		return nil
	}

	// containerd reports 255 and this reason, or a created container if it has also missed the start.
	status := response.GetStatus()
	missedExit := status.GetReason() == "Unknown"
	mayHaveMissedStart := status.GetState() == runtimeapi.ContainerState_CONTAINER_CREATED
	if !missedExit && !mayHaveMissedStart {
		return nil
	}

	// Without a saved exit, the container has not started, or has ended with its shim or the host.
	// A saved exit may be that of a failed start. That ends the container too, and its restart policy decides.
	if saved, ok := readExit(c.store().criContainer(status.GetId(), exitFile)); ok {
		saved.applyTo(status)
	}
	return nil
}

// An exit is the end of a container's first process, as its shim has recorded it.
type exit struct {
	Status    int32
	Timestamp time.Time
}

// readExit returns the exit in a file, and false if the file is missing or incomplete.
func readExit(path string) (e exit, ok bool) {
	data, _ := os.ReadFile(path)
	err := json.Unmarshal(data, &e)
	return e, err == nil
}

// applyTo makes status that of a container which has exited.
func (e exit) applyTo(status *runtimeapi.ContainerStatus) {
	status.State = runtimeapi.ContainerState_CONTAINER_EXITED
	status.StartedAt = cmp.Or(status.StartedAt, status.CreatedAt)
	status.FinishedAt = e.Timestamp.UnixNano()
	status.ExitCode = e.Status
	status.Reason = "Completed"
	if e.Status != 0 {
		status.Reason = "Error"
	}
}

// discardExits keeps the shims from recording the exits of the containers that still run. Call it before signalling
// containers without containerd: an exit that the node causes is no result, although many programs exit with 0 on SIGTERM.
func (c Config) discardExits() {
	ids, _ := names(c.bundle(criNamespace, "")) // The containers must be stopped in any case.
	for _, id := range ids {
		// A directory takes the file's place, unless the container has already exited.
		_ = os.Mkdir(filepath.Join(c.bundle(criNamespace, id), exitFile), 0o700)
	}
}
