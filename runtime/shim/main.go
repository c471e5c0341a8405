// Command shim is containerd's shim for runc, limited to one CPU at a time. It also delivers the whole
// input of an executed process, and saves a container's exit status; see outputHolder and exitSaver.
// After an exit it omits two calls of runc that would do nothing; see killSkipper and deleteSkipper.
// It announces most exits before containerd does; see exitAnnouncer.
//
// containerd gives a shim four CPUs, and the shim collects its garbage every 30 s, which wakes a
// thread for each. A shim only waits for processes and copies their output, so one CPU is enough.
// With 30 idle pods, that cuts the shims' CPU time by more than half.
package main

import (
	"context"
	"os"
	"runtime"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/manager"
	_ "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/task/plugin" // registers the task service
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
)

func main() {
	runtime.GOMAXPROCS(1)
	registry.Register(&plugin.Registration{
		Type:   plugins.TTRPCPlugin,
		ID:     "exec-output",
		InitFn: func(*plugin.InitContext) (any, error) { return &outputHolder{held: map[execID][]*os.File{}}, nil },
	})
	registry.Register(&plugin.Registration{
		Type:     plugins.ServicePlugin, // A plugin cannot require its own type.
		ID:       "skip-kill",
		Requires: []plugin.Type{plugins.TTRPCPlugin},
		InitFn:   newKillSkipper,
	})
	registry.Register(&plugin.Registration{
		Type:     plugins.ServicePlugin,
		ID:       "announce-exit",
		Requires: []plugin.Type{plugins.TTRPCPlugin, plugins.EventPlugin},
		InitFn:   newExitAnnouncer,
	})
	shim.RunShim(context.Background(), exitSaver{deleteSkipper{manager.NewShimManager("io.containerd.runc.v2")}})
}
