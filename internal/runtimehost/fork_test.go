package runtimehost

import (
	"errors"
	"os/exec"
	"testing"
)

// Between fork and exec, a child of containerd has containerd's arguments. So has a subshell.
func TestFindContainerdIgnoresForkedChild(t *testing.T) {
	cfg := sampleConfig()
	cfg.RootDir = t.TempDir()
	cmd := exec.Command("sh", "-c", "(echo forked; read line); exit 0", "--config", cfg.configFile())
	cmd.Args[0] = "containerd"
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(in.Close(), cmd.Wait()); err != nil {
			t.Error(err)
		}
	}()
	if _, err := out.Read(make([]byte, 16)); err != nil {
		t.Fatal(err)
	}
	found, err := cfg.findContainerd()
	if len(found) != 1 || found[0].PID != cmd.Process.Pid {
		t.Errorf("got %d processes, want only %d", len(found), cmd.Process.Pid)
	}
	if _, err := anyFound(found, err); err != nil {
		t.Error(err)
	}
}
