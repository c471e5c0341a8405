// Package child runs the programs that do the node's own work, such as Helm, git and restic.
//
// That work can be repeated, so it yields before any workload. A child does not inherit the agent's
// protection from the OOM killer, but gets the highest oom_score_adj. It does not outlive its parent, and
// the error of a killed child gives the likely cause.
//
// Programs whose interruption would damage a filesystem or cut pods off, such as resize2fs and iptables,
// retain the agent's protection and do not use this package.
package child

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
)

// oomScore is the oom_score_adj of a child.
const oomScore = "1000"

// ErrKilled is matched by the error of a child that got SIGKILL, unless its context caused that.
var ErrKilled = errors.New("the node probably ran out of memory, and stops its own work before any pod")

// Run is like [exec.Cmd.Run]. If this process dies, the child gets SIGKILL, or the Pdeathsig that cmd names.
func Run(cmd *exec.Cmd) error { return RunWith(cmd, cmd.Wait) }

// RunWith is Run for a caller that watches the started child. wait takes the place of [exec.Cmd.Wait], and calls it.
func RunWith(cmd *exec.Cmd, wait func() error) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	if cmd.SysProcAttr.Pdeathsig == 0 {
		cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	}

	var cancelled atomic.Bool
	if cancel := cmd.Cancel; cancel != nil {
		cmd.Cancel = func() error {
			cancelled.Store(true)
			return cancel()
		}
	}

	// The kernel sends Pdeathsig when the starting thread exits (go.dev/issue/27505).
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	if err := cmd.Start(); err != nil {
		return err
	}
	// This fails if the child has exited or /proc is read-only. The child works without it.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte(oomScore), 0)

	err := wait()
	if killed(err) && !cancelled.Load() {
		return fmt.Errorf("%w: %w", err, ErrKilled)
	}
	return err
}

// Output runs cmd and returns its standard output.
func Output(cmd *exec.Cmd) ([]byte, error) {
	var out bytes.Buffer
	cmd.Stdout = &out
	err := Run(cmd)
	return out.Bytes(), err
}

// CombinedOutput runs cmd and returns its standard output and standard error.
func CombinedOutput(cmd *exec.Cmd) ([]byte, error) {
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	err := Run(cmd)
	return out.Bytes(), err
}

func killed(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return false
	}
	status, ok := exit.Sys().(syscall.WaitStatus)
	return ok && status.Signal() == syscall.SIGKILL
}
