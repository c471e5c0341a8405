package runtimehost

import (
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

func TestIsExiting(t *testing.T) {
	if isExiting(os.Getpid()) {
		t.Error("a running process is exiting")
	}
	child := exec.CommandContext(t.Context(), "true")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	pid := child.Process.Pid
	if err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		t.Fatal(err)
	}
	if !isExiting(pid) {
		t.Error("a process that is not yet reaped is not exiting")
	}
	if err := child.Wait(); err != nil || !isExiting(pid) {
		t.Errorf("a reaped process is not exiting: %v", err)
	}
}
