package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/version"
)

const (
	// agentPollInterval is the interval for polling an agent that is starting or stopping.
	agentPollInterval = 100 * time.Millisecond
	// unresponsiveTimeout is how long a process may hold a node's lock without responding.
	unresponsiveTimeout = 2 * time.Minute
)

// agentPID returns the process that holds the instance's lock, or 0.
func agentPID(in *instance.Instance) int {
	lockOwner, _ := in.Running()
	pid, _ := strconv.Atoi(lockOwner) // 0 on error
	return pid
}

func queryAgent(ctx context.Context, in *instance.Instance) (*control.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return control.NewClient(in.ControlSocket()).Report(ctx)
}

// awaitPredecessor waits while the agent of the node in root is exiting. It returns the report of
// an agent that keeps running, or nil if there is none.
func (s Supervisor) awaitPredecessor(ctx context.Context, root string) (*control.Report, error) {
	in, err := instance.Open(root)
	if errors.Is(err, instance.ErrNone) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	lastResponse := time.Now()
	for reported := false; ; reported = true { // The wait is reported only in the first round.
		lockOwner, running := in.Running()
		if !running {
			return nil, nil
		}

		// The signal is checked before the query. Once the signal is delivered, the report shows it instead.
		signaled := terminationPending(lockOwner)
		report, err := queryAgent(ctx, in)
		if err != nil {
			if err := in.CheckLocal(); err != nil {
				return nil, err
			}
		}
		switch {
		case err == nil && !signaled && !report.Stopping:
			return report, nil
		case err == nil:
			lastResponse = time.Now()
		case time.Since(lastResponse) > unresponsiveTimeout:
			return nil, fmt.Errorf("process %s locks the node in %s and does not respond (replace it with %q): %w", lockOwner, in.Root, in.RestartCommand(), err)
		}

		if !reported {
			fmt.Fprintf(s.Out, "waiting for process %s, which is starting or stopping the node\n", lockOwner)
		}
		if !retry.Sleep(ctx, agentPollInterval) {
			return nil, ctx.Err()
		}
	}
}

// terminationPending reports whether a process has yet to receive a signal that ends an agent.
func terminationPending(pid string) bool {
	// In the masks of /proc/PID/status, signal N is bit N-1. ShdPnd has the signals that are pending for the
	// whole process.
	const fatal = 1<<(unix.SIGINT-1) | 1<<(unix.SIGKILL-1) | 1<<(unix.SIGTERM-1)
	status, _ := os.ReadFile("/proc/" + pid + "/status") // empty if the process has exited
	for line := range strings.Lines(string(status)) {
		if mask, ok := strings.CutPrefix(line, "ShdPnd:"); ok {
			pending, err := strconv.ParseUint(strings.TrimSpace(mask), 16, 64)
			return err == nil && pending&fatal != 0
		}
	}
	return false
}

// confirmRunning completes "up --detach" for a node that already runs. It succeeds once that node is
// ready, as scripts expect. It warns if the node runs with other settings than cfg.
func (s Supervisor) confirmRunning(ctx context.Context, cfg nodeconfig.Config, r *control.Report) error {
	fmt.Fprintf(s.Out, "The node in %s is already running as process %d.\n", cfg.RootDir, r.PID)
	pid := r.PID
	for !r.Ready {
		if err := storeDamage(r); err != nil {
			return err
		}
		if !retry.Sleep(ctx, agentPollInterval) {
			return ctx.Err()
		}
		var err error
		r, err = s.awaitPredecessor(ctx, cfg.RootDir)
		if err != nil {
			return err
		}
		if r == nil {
			return fmt.Errorf("process %d exited before the node was ready: run this command again", pid)
		}
	}

	in, last, err := upflags.LastStart(cfg.RootDir)
	if err != nil {
		return err
	}
	if r.Version != version.Version {
		fmt.Fprintf(s.Out, "It is version %s; %q replaces it with %s.\n", r.Version, in.RestartCommand(), version.Version)
	}
	different, err := nodeconfig.Differences(last, cfg)
	if len(different) == 0 {
		return err
	}
	for _, d := range different {
		fmt.Fprintf(s.Out, "It continues with %s: settings are read only at startup.\n", d)
	}
	fmt.Fprintf(s.Err, "Warning: the settings were not applied: %q reads the configuration file again, and takes new flags\n", in.RestartCommand())
	return nil
}

// storeDamage returns an error if the agent of r runs without its store. Such a node never becomes
// ready.
func storeDamage(r *control.Report) error {
	i := slices.IndexFunc(r.Problems, func(p health.Problem) bool { return p.Code == health.StoreDamaged })
	if i < 0 {
		return nil
	}
	return fmt.Errorf("%s\nThe agent keeps running as process %d. To recover: %s", r.Problems[i].Message, r.PID, r.Problems[i].Hint)
}

// RecordFailure records an error that prevented this process from running the existing node in root, such
// as an invalid configuration file at boot.
func RecordFailure(root string, failure error) {
	if failure == nil {
		return
	}
	in, err := instance.Open(root)
	if err != nil {
		return
	}
	if agentPID(in) == 0 { // Otherwise the record belongs to the agent that runs.
		lastrun.Finish(in.Root, lastrun.Failed, failure)
	}
}
