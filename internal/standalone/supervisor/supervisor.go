// Package supervisor starts, replaces and stops the agent of a standalone node from another process:
// in the background, through the systemd unit that runs the node, or as the main process of a container.
//
// In a container the binary runs twice. The main process, or the process for which the entry script waits,
// reaps orphans, restarts the agent and stops the pods at the end. The agent cannot reap, because it would
// take the exit status of its own commands.
//
// The lock of the instance identifies its agent, and the control socket shows whether that agent is
// ready. The only goroutine waits for a detached agent, and ends when that agent or this process exits.
package supervisor

import (
	"context"
	"io"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

// NodeUnit is the unit that the packages and "holdfast install" provide.
const NodeUnit = systemdunit.Unit("holdfast.service")

// A Supervisor acts for one command. All fields are required.
type Supervisor struct {
	// Out receives the progress, and Err the warnings.
	Out, Err io.Writer
	// Detached is called when an agent that was started in the background is ready.
	Detached func(in *instance.Instance, cfg nodeconfig.Config, took time.Duration)
}

// Prepare waits until an agent for cfg can start. If the node has an agent that keeps running, it
// returns the report of that agent instead.
func (s Supervisor) Prepare(ctx context.Context, cfg nodeconfig.Config) (running *control.Report, err error) {
	running, err = s.awaitPredecessor(ctx, cfg.RootDir)
	if err != nil || running == nil {
		return nil, err
	}
	if storeDamage(running) == nil {
		return running, nil
	}
	if systemdunit.Of(ctx, running.PID) != "" {
		return running, nil // The agent belongs to a unit, which would start it again.
	}

	// The agent runs without its store, and is stopped: the store may have been repaired, and only a new agent
	// opens it again.
	in, err := instance.Open(cfg.RootDir)
	if err != nil {
		return nil, err
	}
	return nil, s.stopAgent(ctx, in, running.PID)
}

// Start starts the node in the background, unless it runs, and waits until it is ready. cfg must be
// the result of resolving f.
func (s Supervisor) Start(ctx context.Context, cfg nodeconfig.Config, f *upflags.Flags) error {
	running, err := s.Prepare(ctx, cfg)
	if err != nil {
		return err
	}
	if running != nil {
		return s.confirmRunning(ctx, cfg, running)
	}
	return s.startInBackground(ctx, cfg, f)
}
