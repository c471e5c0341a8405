package browser

import (
	"bufio"
	"bytes"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// A Dashboard is a running "holdfast dashboard".
type Dashboard struct {
	URL string
	cmd *exec.Cmd
}

// StartDashboard runs the command, given as a program and its arguments, until the test ends.
func StartDashboard(t testing.TB, program string, args ...string) *Dashboard {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cmd.Wait(); !cmd.ProcessState.Success() {
			t.Errorf("holdfast dashboard: %v\n%s", err, &stderr)
		}
	})
	url, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		t.Fatalf("read the dashboard's address: %v", err)
	}
	return &Dashboard{strings.TrimSpace(url), cmd}
}

// Process returns the command's process.
func (d *Dashboard) Process() *os.Process { return d.cmd.Process }
