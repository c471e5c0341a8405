package inspect

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

// Host checks whether this host can run the node described by cfg, which must be complete. The node
// may already be running.
func Host(ctx context.Context, cfg nodeconfig.Config) []doctor.Finding {
	c := HostConfig(cfg)
	if in, err := instance.Open(cfg.RootDir); err == nil {
		// Only a node that responds is treated as the owner of its ports.
		if r, err := control.NewClient(in.ControlSocket()).Report(ctx); err == nil {
			c.NodePID = r.PID
		}
		if c.Endpoint == "" {
			c.DatabaseErr = runtimehost.CheckDatabase(in.Root)
			// The error is ignored, because the result only selects a remedy.
			c.PodsRun, _ = runtimehost.New(nodeconfig.RuntimeHost(in, nil, nil)).HasPods()
		}
	}
	return doctor.Examine(ctx, c, time.Now())
}

// HostConfig returns what the node described by cfg, which must be complete, needs from its host.
func HostConfig(cfg nodeconfig.Config) doctor.Config {
	c := doctor.Config{
		Root:        cfg.RootDir,
		Endpoint:    cfg.ContainerRuntimeEndpoint,
		Programs:    append(runtimehost.Programs(), clusterdns.BinaryName),
		APIPort:     *cfg.APIPort,
		KubeletPort: *cfg.KubeletPort,

		HasScheduledBackups: cfg.Backups.IsSet(),
		RuntimeRemedy:       runtimehost.RuntimeRemedy(),
		EnforcesSELinux:     runtimehost.EnforcesSELinux(os.DirFS("/")),
	}
	for _, h := range cfg.RuntimeHandlers {
		c.Handlers = append(c.Handlers, doctor.Program{Name: h.Name, Path: cmp.Or(h.Binary, h.Shim)})
	}
	c.RuntimeDir, c.RuntimeErr = runtimehost.FindRuntimeDir()
	return c
}
