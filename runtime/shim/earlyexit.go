package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	cgroup1 "github.com/containerd/cgroups/v3/cgroup1/stats"
	cgroup2 "github.com/containerd/cgroups/v3/cgroup2/stats"
	"github.com/containerd/containerd/api/events"
	task "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/plugin"
	"github.com/containerd/ttrpc"
	"github.com/containerd/typeurl/v2"
)

// The node knows these names too; see internal/runtimehost/earlyexits.go.
const (
	earlyExitFile  = "early-exit.json"
	earlyExitTopic = "/tasks/early-exit"
)

// An exitAnnouncer tells the node of a container's exit when containerd requests the deletion of its task.
// By then containerd has read all output. It reports the exit itself only after the clean-up, which takes longer
// than all else.
//
// Two kinds of exit are left to containerd. In a shared PID namespace, some of the container's processes may still
// run. After an OOM kill, containerd may yet change the exit's reason.
type exitAnnouncer struct {
	tasks     task.TTRPCTaskService
	publisher shim.Publisher
}

func newExitAnnouncer(ic *plugin.InitContext) (any, error) {
	tasks, err := ic.GetByID(plugins.TTRPCPlugin, "task")
	if err != nil {
		return nil, err
	}
	publisher, err := ic.GetByID(plugins.EventPlugin, "publisher")
	if err != nil {
		return nil, err
	}
	return exitAnnouncer{tasks.(task.TTRPCTaskService), publisher.(shim.Publisher)}, nil
}

// UnaryServerInterceptor implements shim.TTRPCServerUnaryOptioner.
func (a exitAnnouncer) UnaryServerInterceptor() ttrpc.UnaryServerInterceptor { return a.intercept }

func (a exitAnnouncer) intercept(ctx context.Context, unmarshal ttrpc.Unmarshaler, info *ttrpc.UnaryServerInfo, method ttrpc.Method) (any, error) {
	if info.FullMethod != "/containerd.task.v3.Task/Delete" {
		return method(ctx, unmarshal)
	}
	var request task.DeleteRequest
	if err := unmarshal(&request); err != nil {
		return nil, err
	}
	if request.GetExecID() == "" {
		_ = a.announce(ctx, request.GetID()) // containerd reports the exit in any case.
	}
	return method(ctx, unmarshal)
}

// announce writes the exit into the CRI service's state directory for the container, and publishes an event.
// It fails for a sandbox, which has no such directory.
func (a exitAnnouncer) announce(ctx context.Context, id string) error {
	state, err := a.tasks.State(ctx, &task.StateRequest{ID: id})
	if err != nil || !isEmpty(ctx, state) {
		return err
	}
	if kills, err := a.oomKills(ctx, id); err != nil || kills > 0 {
		return err
	}

	exit, err := json.Marshal(struct {
		Status    uint32
		Timestamp time.Time
	}{state.GetExitStatus(), state.GetExitedAt().AsTime()})
	if err != nil {
		return err
	}
	if err := createFile(criPath(state.GetBundle(), id, earlyExitFile), exit); err != nil {
		return err
	}
	return a.publisher.Publish(ctx, earlyExitTopic, &events.TaskExit{ContainerID: id, ID: id})
}

// oomKills returns how many processes of a container the OOM killer has killed.
func (a exitAnnouncer) oomKills(ctx context.Context, id string) (uint64, error) {
	response, err := a.tasks.Stats(ctx, &task.StatsRequest{ID: id})
	if err != nil {
		return 0, err
	}
	metrics, err := typeurl.UnmarshalAny(response.GetStats())
	switch m := metrics.(type) {
	case *cgroup1.Metrics:
		return m.GetMemoryOomControl().GetOomKill(), nil
	case *cgroup2.Metrics:
		return m.GetMemoryEvents().GetOomKill(), nil
	}
	return 0, errors.Join(errors.ErrUnsupported, err)
}

// createFile is like os.WriteFile, but never empties an existing file. containerd repeats a deletion that has failed.
func createFile(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}
