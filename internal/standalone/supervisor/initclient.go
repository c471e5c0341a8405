package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/standalone"
)

// initRecord is the file with the PID of the container's init process, and the root directory of its node.
var initRecord = filepath.Join(instance.RunRoot, "init")

func writeInitRecord(root string) error {
	return os.WriteFile(initRecord, fmt.Appendf(nil, "%d\n%s", os.Getpid(), fspath.Real(root)), 0o644)
}

// initOf returns the PID of the init process (see [Init]) that starts the agents of a node, or 0 if there
// is none. It also returns 0 if the running agent was started by hand, with flags of its own.
func initOf(in *instance.Instance) int {
	record, _ := os.ReadFile(initRecord) // empty outside a container
	pidText, root, _ := strings.Cut(string(record), "\n")
	pid, err := strconv.Atoi(pidText)
	if err != nil || root != fspath.Real(in.Root) {
		return 0
	}

	// The record outlives its process where /run is shared with a host.
	self, _ := os.Executable()
	program, _ := os.Readlink("/proc/" + pidText + "/exe")
	if strings.TrimSuffix(program, " (deleted)") != self {
		return 0
	}

	agent := agentPID(in)
	wasStartedByHand := agent != 0 && !slices.Contains(environOf(agent), initVariable+"="+pidText)
	if wasStartedByHand {
		return 0
	}
	return pid
}

// environOf returns the environment of a process, or nil.
func environOf(pid int) []string {
	data, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ")
	if len(data) == 0 {
		return nil
	}
	return strings.Split(strings.TrimRight(string(data), "\x00"), "\x00")
}

// restartInContainer is Restart for the node of an init process.
func (s Supervisor) restartInContainer(ctx context.Context, in *instance.Instance, initPID int, f *upflags.Flags) error {
	if len(f.Given()) > 0 || f.Verbose {
		return errors.New("the node takes its flags from the command of its container: edit its configuration file, or create a new container on the same volume")
	}
	cfg, err := f.Resolve("", s.Err)
	if err != nil {
		return fmt.Errorf("the agent was not restarted: %w", err)
	}
	old := agentPID(in)
	if old == 0 {
		return s.startInContainer(ctx, in, initPID)
	}

	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	if err := standalone.CheckRestart(ctx, in, last, cfg); err != nil {
		return fmt.Errorf("the agent was not restarted: %w", err)
	}
	if err := s.stopAgent(ctx, in, old); err != nil {
		return err
	}
	return s.startInContainer(ctx, in, initPID)
}

// startInContainer makes the init process start an agent unless an agent is running, and waits until the
// agent is ready.
func (s Supervisor) startInContainer(ctx context.Context, in *instance.Instance, initPID int) error {
	if err := unix.Kill(initPID, signalStart); err != nil {
		return fmt.Errorf("signal process %d: %w", initPID, err)
	}

	started := map[int]bool{} // the PIDs of the new agents
	lastSeen := time.Now()    // the last time at which there was an agent
	for retry.Sleep(ctx, agentPollInterval) {
		if pid := agentPID(in); pid != 0 {
			started[pid] = true
			lastSeen = time.Now()
			ready, err := checkReady(ctx, in.Root, pid)
			if err != nil {
				return err
			}
			if ready {
				return s.reportRestart(ctx, in)
			}
		}
		if len(started) > unitStarts || time.Since(lastSeen) > agentStopTimeout {
			return errors.New("the node exited during startup: see the log of its container\n" +
				"Pods keep running, but without an agent or an API. The container retries, so the node returns once you correct the cause")
		}
	}
	return ctx.Err()
}
