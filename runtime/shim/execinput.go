package main

import (
	"context"
	"os"
	"sync"
	"syscall"

	task "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/ttrpc"
)

// An execID names a process that was executed in a container.
type execID struct{ container, exec string }

// An outputHolder keeps the output pipes of an executed process open until the process has exited.
//
// containerd's CRI service closes a process's input as soon as one of its outputs ends. With
// "kubectl exec -i POD -- sh -c 'cat >FILE'" that happens at once, so FILE would be truncated, and
// the command would still succeed.
type outputHolder struct {
	mu   sync.Mutex
	held map[execID][]*os.File
}

// UnaryServerInterceptor implements shim.TTRPCServerUnaryOptioner.
func (h *outputHolder) UnaryServerInterceptor() ttrpc.UnaryServerInterceptor { return h.intercept }

func (h *outputHolder) intercept(ctx context.Context, unmarshal ttrpc.Unmarshaler, _ *ttrpc.UnaryServerInfo, method ttrpc.Method) (any, error) {
	var request any
	response, err := method(ctx, func(into any) error {
		request = into
		return unmarshal(into)
	})

	switch r := request.(type) {
	case *task.ExecProcessRequest:
		if err == nil && r.GetStdin() != "" && !r.GetTerminal() {
			h.hold(execID{r.GetID(), r.GetExecID()}, r.GetStdout(), r.GetStderr())
		}
	case *task.WaitRequest: // also if containerd has disconnected
		h.release(execID{r.GetID(), r.GetExecID()})
	case *task.DeleteRequest: // also if the process never started
		h.release(execID{r.GetID(), r.GetExecID()})
	}
	return response, err
}

// hold becomes one more writer of each pipe, so that its reader sees no end.
func (h *outputHolder) hold(id execID, pipes ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, path := range pipes {
		// O_RDWR does not wait for a reader. If the output is no named pipe, the process runs as in any containerd.
		if pipe, err := os.OpenFile(path, os.O_RDWR|syscall.O_NONBLOCK, 0); err == nil {
			h.held[id] = append(h.held[id], pipe)
		}
	}
}

func (h *outputHolder) release(id execID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, pipe := range h.held[id] {
		_ = pipe.Close() // Nothing was written through it.
	}
	delete(h.held, id)
}
