// Package hang makes a process stop responding.
package hang

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Process sends SIGSTOP to a process, and waits until none of its threads can respond. The signal alone is not
// enough: it wakes one thread, and the others keep working until that thread gets a CPU.
func Process(t testing.TB, pid int) {
	t.Helper()
	testkit.Must(t, syscall.Kill(pid, syscall.SIGSTOP))
	testkit.Until(t, fmt.Sprintf("process %d stops", pid), func() bool { return !isActive(pid) })
}

// isActive reports whether any thread of a process is running, or would wake up for a request.
func isActive(pid int) bool {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // the pattern is valid
	for _, file := range files {
		status, _ := os.ReadFile(file) // the thread may have exited
		if text := string(status); strings.Contains(text, "State:\tR") || strings.Contains(text, "State:\tS") {
			return true
		}
	}
	return false
}
