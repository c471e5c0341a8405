package cri

import (
	"context"
	"fmt"
	"slices"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// RemoveContainer removes a container, killing it if it is running. A missing container is not an
// error.
func (r *Runtime) RemoveContainer(ctx context.Context, id string) error {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	remove := func() error {
		_, err := r.runtime.RemoveContainer(ctx, &runtimeapi.RemoveContainerRequest{ContainerId: id})
		return err
	}
	err := remove()
	if status.Code(err) == codes.FailedPrecondition {
		// A leftover containerd task may be blocking the removal; see deleteTask.
		errTask := r.deleteTask(ctx, id)
		switch {
		case errTask == nil:
			err = remove()
		case status.Code(errTask) != codes.Unimplemented: // the runtime is containerd
			return fmt.Errorf("remove container %q: %w; delete its task: %w", id, translate(err), translate(errTask))
		}
	}
	if err := ignoreNotFound(translate(err)); err != nil {
		return fmt.Errorf("remove container %q: %w", id, err)
	}
	return nil
}

// containerd's task service, which shares the CRI socket, and the namespace of its CRI plugin.
const (
	methodKill    = "/containerd.services.tasks.v1.Tasks/Kill"
	methodDelete  = "/containerd.services.tasks.v1.Tasks/Delete"
	taskNamespace = "k8s.io"
)

// deleteTask deletes the task of a container that containerd's CRI plugin considers not running. A
// task is containerd's object for the processes of a container. A start that is canceled at the wrong
// moment, as when the agent dies, leaves a created but unstarted task. That task blocks the removal
// of the container and its sandbox, and no CRI call deletes it.
//
// The error is a gRPC status, Unimplemented if the runtime is not containerd.
func (r *Runtime) deleteTask(ctx context.Context, id string) error {
	ctx = metadata.AppendToOutgoingContext(ctx, "containerd-namespace", taskNamespace)
	// Both requests are encoded by hand. They begin with the container's ID, and Kill adds the signal.
	const (
		containerIDField = 1
		signalField      = 3
	)
	deleteRequest := protowire.AppendTag(nil, containerIDField, protowire.BytesType)
	deleteRequest = protowire.AppendString(deleteRequest, id)
	killRequest := protowire.AppendTag(slices.Clone(deleteRequest), signalField, protowire.VarintType)
	killRequest = protowire.AppendVarint(killRequest, uint64(syscall.SIGKILL))

	call := func(ctx context.Context, method string, request []byte) error {
		err := r.conn.Invoke(ctx, method, request, nil, grpc.ForceCodec(rawCodec{}))
		if status.Code(err) == codes.NotFound { // already deleted
			return nil
		}
		return err
	}
	if err := call(ctx, methodKill, killRequest); err != nil {
		return err
	}
	return waitUntilStopped(ctx, func(ctx context.Context) (bool, error) {
		err := call(ctx, methodDelete, deleteRequest)
		if status.Code(err) == codes.FailedPrecondition { // the process has not exited yet
			return true, nil
		}
		return false, err
	})
}

// rawCodec is a gRPC codec for pre-encoded requests that discards responses. It avoids depending on
// containerd's API module for two small messages.
type rawCodec struct{}

func (rawCodec) Marshal(v any) ([]byte, error) {
	data, ok := v.([]byte)
	if !ok {
		return nil, fmt.Errorf("message of type %T is not encoded", v)
	}
	return data, nil
}

func (rawCodec) Unmarshal([]byte, any) error { return nil }

func (rawCodec) Name() string { return "proto" }
