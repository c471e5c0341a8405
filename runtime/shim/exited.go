package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	task "github.com/containerd/containerd/api/runtime/task/v3"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/runc"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/plugin"
	"github.com/containerd/ttrpc"
)

// A killSkipper responds to the kill of a container that has no processes left, without running "runc kill --all".
// containerd requests that kill after every exit, and reports the exit only afterwards.
type killSkipper struct{ tasks task.TTRPCTaskService }

func newKillSkipper(ic *plugin.InitContext) (any, error) {
	tasks, err := ic.GetByID(plugins.TTRPCPlugin, "task")
	if err != nil {
		return nil, err
	}
	return killSkipper{tasks.(task.TTRPCTaskService)}, nil
}

// UnaryServerInterceptor implements shim.TTRPCServerUnaryOptioner.
func (s killSkipper) UnaryServerInterceptor() ttrpc.UnaryServerInterceptor { return s.intercept }

func (s killSkipper) intercept(ctx context.Context, unmarshal ttrpc.Unmarshaler, info *ttrpc.UnaryServerInfo, method ttrpc.Method) (any, error) {
	if info.FullMethod != "/containerd.task.v3.Task/Kill" {
		return method(ctx, unmarshal)
	}
	var kill task.KillRequest
	if err := unmarshal(&kill); err != nil {
		return nil, err
	}
	if kill.GetAll() && kill.GetExecID() == "" {
		if state, err := s.tasks.State(ctx, &task.StateRequest{ID: kill.GetID()}); err == nil && isEmpty(ctx, state) {
			return &types.Empty{}, nil
		}
	}
	return method(ctx, unmarshal)
}

// isEmpty reports whether a container has exited in a PID namespace of its own. The kernel reports the exit of a
// namespace's first process only after all others are gone. In the pod's or the host's namespace, others may remain.
func isEmpty(ctx context.Context, state *task.StateResponse) bool {
	return state.GetStatus() == tasktypes.Status_STOPPED && !runc.ShouldKillAllOnExit(ctx, state.GetBundle())
}

// A deleteSkipper omits "runc delete --force" for a container that its shim has already deleted. containerd cleans
// up after every container as if the shim had died, and reports the exit only afterwards.
type deleteSkipper struct{ shim.Shim }

// Stop implements shim.Shim. The working directory is the bundle.
func (s deleteSkipper) Stop(ctx context.Context, id string) (shim.StopStatus, error) {
	exit, err := runc.ReadExitStatus(".")
	if err != nil || mayHaveState(ctx, id) {
		return s.Shim.Stop(ctx, id)
	}
	// This fails while the directory is mounted. containerd would remove it next, but read the mount table first.
	if err := os.Remove("rootfs"); err != nil {
		return s.Shim.Stop(ctx, id)
	}
	return shim.StopStatus{Pid: exit.Pid, ExitStatus: exit.Status, ExitedAt: exit.Timestamp}, nil
}

// mayHaveState reports whether the OCI runtime may still have its directory for a container. runc removes that
// directory after the container's cgroup, and so after its last process.
func mayHaveState(ctx context.Context, id string) bool {
	namespace, ok := namespaces.Namespace(ctx)
	options, err := runc.ReadOptions(".")
	if !ok || err != nil || options.GetRoot() == "" {
		return true
	}
	_, err = os.Lstat(filepath.Join(options.GetRoot(), namespace, id))
	return !errors.Is(err, fs.ErrNotExist)
}
