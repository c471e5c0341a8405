package standalone

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/shutdownunit"
)

// ShutdownCommand is the hidden command that stops the pods when the host shuts down. The unit of one
// release may call it in the binary of any later one.
const ShutdownCommand = "host-shutdown"

// systemdTimeout bounds one attempt to create the shutdown unit.
const systemdTimeout = time.Minute

// prepareShutdown makes the host's shutdown stop the pods. The unit that does so outlives the agent, as the pods do.
func (e *environment) prepareShutdown(ctx context.Context) error {
	if !shutdownunit.Available() {
		if e.cfg.ShutdownTimeout != nil {
			e.reportNoShutdown(errors.New("shutdownTimeout needs systemd"))
		}
		return idle(ctx)
	}

	for attempt := 1; ; attempt++ {
		err := e.ensureShutdownUnit(ctx)
		if err == nil {
			e.status.SetProblems("shutdown", nil)
			return idle(ctx)
		}
		// The first attempt can find the name still taken by the unit that it has stopped.
		if attempt > 1 && ctx.Err() == nil {
			e.reportNoShutdown(err)
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, 200*time.Millisecond, 5*time.Minute)) {
			return nil
		}
	}
}

func (e *environment) ensureShutdownUnit(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	timeout := e.cfg.HostShutdownTimeout()
	unit := shutdownunit.Unit{
		Name:        e.in.ShutdownUnit(),
		Description: "Pods of the Holdfast node " + e.cfg.NodeName,
		Command:     []string{program, ShutdownCommand, "--root-dir", e.in.Root, "--timeout", timeout.String()},
		Timeout:     timeout,
	}
	if dir := os.Getenv("HOLDFAST_RUNTIME_DIR"); dir != "" {
		unit.Environment = []string{"HOLDFAST_RUNTIME_DIR=" + dir}
	}

	ctx, cancel := context.WithTimeout(ctx, systemdTimeout)
	defer cancel()
	return shutdownunit.Ensure(ctx, unit)
}

func (e *environment) reportNoShutdown(cause error) {
	e.status.SetProblems("shutdown", []health.Problem{{
		Code:     health.GracefulShutdownUnavailable,
		Severity: health.Warning,
		Object:   health.Node(e.cfg.NodeName),
		Message:  "a shutdown of the host would not stop the pods gracefully: " + cause.Error(),
		Hint:     "stop the node with holdfast down before each shutdown or reboot",
	}})
}
