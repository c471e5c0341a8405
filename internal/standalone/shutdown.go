package standalone

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/shutdownunit"
)

// ShutdownCommand is the hidden command that stops the pods when the host shuts down. The unit of one
// release may call it in the binary of any later one.
const ShutdownCommand = "host-shutdown"

// prepareShutdown makes the host's shutdown stop the pods. The unit that does so outlives the agent, as the pods do.
func (e *environment) prepareShutdown(ctx context.Context) error {
	if !shutdownunit.Available() {
		if e.cfg.ShutdownTimeout != nil {
			e.reportNoShutdown(errors.New("shutdownTimeout needs systemd"))
		}
		return idle(ctx)
	}

	program, err := os.Executable()
	if err != nil {
		return err
	}
	timeout := e.cfg.HostShutdownTimeout()
	command := []string{program, ShutdownCommand, "--root-dir", e.in.Root, "--timeout", timeout.String()}
	unit := shutdownunit.Unit{
		Name:        e.in.ShutdownUnit(),
		Description: "Pods of the Holdfast node " + e.cfg.NodeName,
		Command:     command,
		Check:       slices.Concat(command, []string{"--check"}),
		Timeout:     timeout,
		OwnDir:      fspath.Real(e.in.Root),
	}
	if dir := os.Getenv("HOLDFAST_RUNTIME_DIR"); dir != "" {
		unit.Environment = []string{"HOLDFAST_RUNTIME_DIR=" + dir}
	}
	unit.Run(ctx, e.reportNoShutdown)
	return nil
}

// reportNoShutdown reports why a shutdown would not stop the pods. A nil cause ends the problem.
func (e *environment) reportNoShutdown(cause error) {
	if cause == nil {
		e.status.SetProblems("shutdown", nil)
		return
	}
	hint := shellword.Remedyf("stop the node with holdfast down before each shutdown or reboot")
	if errors.Is(cause, shutdownunit.ErrCheckFailed) {
		hint = "the journal has the cause, under the units holdfast-shutdown-*. SELinux forbids a binary in a home directory: " +
			"install Holdfast, and restart the node. Until then, " + hint
	}
	e.status.SetProblems("shutdown", []health.Problem{{
		Code:     health.GracefulShutdownUnavailable,
		Severity: health.Warning,
		Object:   health.Node(e.cfg.NodeName),
		Message:  "a shutdown of the host would not stop the pods gracefully: " + cause.Error(),
		Hint:     hint,
	}})
}
