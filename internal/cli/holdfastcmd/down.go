package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

func newDown(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "down",
		Short: "Stop the node's pods, then the node",
		Long: `Stops every pod, honouring its grace period, then the node and its private
container runtime. Nothing is deleted: "holdfast up" starts the same pods again.
A systemd unit that runs the node is stopped too, but remains enabled.

(SIGTERM to "holdfast up" stops only the agent; its pods keep running.)`,
		Example: "  holdfast down\n  holdfast down --root-dir /srv/node",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := g.open()
			if err == nil {
				err = cli.NeedRoot(cmd)
			}
			if err != nil {
				return err
			}
			step := func(s string) { fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), s) }
			unit, err := stopNodeAndUnit(cmd.Context(), in, step)
			if err != nil {
				return err
			}
			if unit != "" {
				step(fmt.Sprintf(`"systemctl start %s" starts the node again, and so does a reboot if the unit is enabled.`, unit))
			}
			step("The node is down.")
			return nil
		},
	}
}

// stopNodeAndUnit is like stopNode, and also stops and returns the instance's unit, if it has one.
func stopNodeAndUnit(ctx context.Context, in *instance.Instance, step func(string)) (systemdunit.Unit, error) {
	unit := unitOf(ctx, in)
	err := stopNode(ctx, in, step)
	if unit == "" || err != nil {
		return unit, err
	}
	// A running agent stops its own unit. One that had crashed, or of an earlier release, does not,
	// and its successor may have started pods by now.
	step("stopping " + string(unit))
	if err := unit.Stop(ctx); err != nil {
		return unit, err
	}
	return unit, stopNode(ctx, in, func(string) {})
}

// stopNode stops an instance's pods and then the instance. It delegates to the running agent or, if
// there is none, does the work itself. It waits for a process that holds the instance's lock
// without listening.
func stopNode(ctx context.Context, in *instance.Instance, step func(string)) error {
	for reported := false; ; reported = true {
		err := control.NewClient(in.ControlSocket()).Down(ctx, step)
		if errors.Is(err, control.ErrStopping) {
			if err := awaitAgentExit(ctx, in, step); err != nil {
				return err
			}
			continue // its stop may have failed
		}
		if errors.Is(err, control.ErrNotRunning) {
			// Silence library logs: the steps and the error are the command's whole output.
			logging.New(io.Discard, slog.LevelError)
			err = teardown.Down(ctx, in, step)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, instance.ErrRunning) {
			return fmt.Errorf("stop the node in %s: %w", in.Root, err)
		}
		if pid, running := in.Running(); running && !reported {
			step(fmt.Sprintf("waiting for process %s, which is starting or stopping the node", pid))
		}
		select { // that process soon listens or exits; it may be another "holdfast down"
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// awaitAgentExit waits until the process that now holds the instance's lock has released it.
func awaitAgentExit(ctx context.Context, in *instance.Instance, step func(string)) error {
	step("the node is already stopping; waiting for it")
	agent, _ := in.Running()
	return wait.PollUntilContextCancel(ctx, 200*time.Millisecond, false, func(context.Context) (bool, error) {
		pid, running := in.Running()
		return !running || pid != agent, nil
	})
}
