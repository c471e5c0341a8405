package child

import (
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"
)

// A Process is a running child, or a descendant of one.
type Process struct {
	Name   string
	Memory int64 // bytes of resident anonymous memory
	// Kill sends SIGKILL. It must be called promptly, because the kernel reuses process IDs.
	Kill func() error
}

// Largest returns the process that uses the most memory, among those that Run has started and their
// descendants. It returns the zero Process if there is none.
func Largest() (Process, error) {
	if hasChildScore(os.Getpid()) {
		// Every process inherits this score, so Run's cannot be told from the container runtime.
		return Process{}, nil
	}
	all, err := procfs.AllProcs()
	if err != nil {
		return Process{}, fmt.Errorf("list processes: %w", err)
	}
	children := map[int][]procfs.Proc{}
	for _, p := range all {
		if stat, err := p.Stat(); err == nil { // otherwise it has exited
			children[stat.PPID] = append(children[stat.PPID], p)
		}
	}

	var queue []procfs.Proc
	for _, p := range children[os.Getpid()] {
		if hasChildScore(p.PID) {
			queue = append(queue, p)
		}
	}

	var largest Process
	for len(queue) > 0 {
		p := queue[0]
		queue = append(queue[1:], children[p.PID]...)
		if status, err := p.NewStatus(); err == nil && int64(status.RssAnon) > largest.Memory {
			largest = Process{Name: status.Name, Memory: int64(status.RssAnon), Kill: func() error { return syscall.Kill(p.PID, syscall.SIGKILL) }}
		}
	}
	return largest, nil
}

func hasChildScore(pid int) bool {
	score, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid))
	return err == nil && strings.TrimSpace(string(score)) == oomScore
}
