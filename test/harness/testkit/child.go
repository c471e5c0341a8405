package testkit

import (
	"os/exec"
	"runtime"
	"syscall"
	"testing"
)

// StartChild starts a process that is killed if the test binary dies. The kernel sends that signal
// when the starting thread exits, and tests that enter namespaces make threads exit, so a thread is
// reserved until the test ends.
func StartChild(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started, ended := make(chan error), make(chan struct{})
	t.Cleanup(func() { close(ended) })
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		<-ended
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
}
