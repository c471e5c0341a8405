package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/shutdownunit"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

// Stop stops an instance's pods, its agent and its unit. It returns that unit, if there is one.
func Stop(ctx context.Context, in *instance.Instance, step func(string)) (systemdunit.Unit, error) {
	unit := unitOf(ctx, in)
	if err := stopWithUnit(ctx, in, unit, step); err != nil {
		return unit, err
	}
	if err := shutdownunit.Remove(ctx, in.ShutdownUnit()); err != nil {
		step("a unit remains until the next reboot: " + err.Error()) // It will find no pods to stop.
	}
	return unit, nil
}

func stopWithUnit(ctx context.Context, in *instance.Instance, unit systemdunit.Unit, step func(string)) error {
	if err := stopNode(ctx, in, step); err != nil {
		return err
	}
	if unit == "" {
		return removeLeftoverMounts(ctx, in)
	}
	// A running agent stops its own unit. An agent that had crashed does not, and its successor may have
	// started pods by now. The node is therefore stopped once more.
	step("stopping " + string(unit))
	if err := unit.Stop(ctx); err != nil {
		return err
	}
	return stopNode(ctx, in, func(string) {})
}

// removeLeftoverMounts unmounts the volumes that an agent of 0.10.0 or earlier has left after stopping its pods. Through
// such a mount, a move of the root directory would delete the volume's files.
func removeLeftoverMounts(ctx context.Context, in *instance.Instance) error {
	hasMounts, err := volumeplugin.HasPodMounts(in.KubeletDir())
	if err != nil || !hasMounts {
		return err
	}
	return stopNode(ctx, in, func(string) {})
}

// StopAndDisable is like Stop, and also prevents the unit from creating a new node at the next boot.
func StopAndDisable(ctx context.Context, in *instance.Instance, step func(string)) error {
	unit, err := Stop(ctx, in, step)
	if err != nil {
		return err
	}
	if unit == "" || startsOtherNode(ctx, unit, in) {
		return nil
	}
	step("disabling " + string(unit))
	return unit.Disable(ctx)
}

// stopNode stops an instance's pods and then the instance. It delegates to the running agent or, if
// there is none, does the work itself. It waits for a process that holds the instance's lock
// without listening.
func stopNode(ctx context.Context, in *instance.Instance, step func(string)) error {
	for reported := false; ; reported = true { // The wait is reported only in the first round.
		err := control.NewClient(in.ControlSocket()).Down(ctx, step)
		if errors.Is(err, control.ErrStopping) {
			if err := AwaitExit(ctx, in, step); err != nil {
				return err
			}
			continue // The earlier request may have failed, so the node is stopped again.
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
		if err := in.CheckLocal(); err != nil {
			return err
		}
		pid, running := in.Running()
		if running && !reported {
			step(fmt.Sprintf("waiting for process %s, which is starting or stopping the node", pid))
		}
		// The process with the lock soon listens or exits. It may be another "holdfast down".
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// AwaitExit waits until the process that now holds the instance's lock has released it.
func AwaitExit(ctx context.Context, in *instance.Instance, step func(string)) error {
	step("the node is already stopping; waiting for it")
	agent, _ := in.Running()
	return wait.PollUntilContextCancel(ctx, 200*time.Millisecond, false, func(context.Context) (bool, error) {
		pid, running := in.Running()
		return !running || pid != agent, nil
	})
}

// agentStopTimeout is how long an agent may take to exit before it is killed, as under the unit.
const agentStopTimeout = 30 * time.Second

// stopAgent terminates the process pid and waits until it has released the instance.
func (s Supervisor) stopAgent(ctx context.Context, in *instance.Instance, pid int) error {
	if err := in.CheckLocal(); err != nil {
		return err
	}
	fmt.Fprintf(s.Out, "stopping process %d; pods keep running\n", pid)
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		if err := unix.Kill(pid, signal); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("stop process %d: %w", pid, err)
		}
		if awaitRelease(ctx, in, pid) {
			return nil
		}
	}
	return fmt.Errorf("process %d still locks the node in %s after SIGKILL: see dmesg for a disk that hangs", pid, in.Root)
}

// stopManualAgent stops an agent that was started by hand, and that prevents the unit from starting.
func (s Supervisor) stopManualAgent(ctx context.Context, in *instance.Instance, unit systemdunit.Unit) error {
	pid := agentPID(in)
	unitPID, _ := unit.MainPID(ctx)
	if pid == 0 || pid == unitPID {
		return nil
	}

	// The unit is stopped first, or its next attempt would race with the restart.
	if err := unit.Stop(ctx); err != nil {
		return err
	}
	return s.stopAgent(ctx, in, pid)
}

// awaitRelease reports whether the process pid releases the instance within agentStopTimeout.
func awaitRelease(ctx context.Context, in *instance.Instance, pid int) bool {
	ctx, cancel := context.WithTimeout(ctx, agentStopTimeout)
	defer cancel()
	for agentPID(in) == pid {
		if !retry.Sleep(ctx, agentPollInterval) {
			return false
		}
	}
	return true
}
