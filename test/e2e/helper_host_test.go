package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// An inventory lists the host resources that a node could leak. It has those of other programs too.
type inventory struct {
	Links   []string
	Rules   []string
	Cgroups []string
	RunDirs []string
}

func takeInventory(t *testing.T) inventory {
	t.Helper()
	return inventory{
		Links:   lines(t, "ip", "-br", "link"),
		Rules:   append(lines(t, "iptables-save", "-t", "filter"), lines(t, "iptables-save", "-t", "nat")...),
		Cgroups: glob(t, "/sys/fs/cgroup/*/holdfast-*", "/sys/fs/cgroup/holdfast-*"),
		RunDirs: glob(t, "/run/holdfast/*"),
	}
}

// networkState returns the links and the firewall rules of a namespace, and whether it forwards packets.
func (ns netns) networkState(t *testing.T) []string {
	t.Helper()
	// The state of a link is omitted, because the kernel updates it some time after the link is set up.
	const script = `ip -br link | cut -d' ' -f1; iptables-save -t filter; iptables-save -t nat; grep -H . /proc/sys/net/ipv4/ip_forward`
	return lines(t, "nsenter", "--net="+string(ns), "sh", "-ec", script)
}

// lines runs a command and returns its lines, sorted, without counters and
// comments.
func lines(t *testing.T, program string, args ...string) []string {
	t.Helper()
	out, err := run(t, "", program, args...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
	var kept []string
	for line := range strings.Lines(out) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") || strings.HasPrefix(line, ":") && !strings.Contains(line, " - ") {
			continue
		}
		kept = append(kept, line)
	}
	slices.Sort(kept)
	return kept
}

func glob(t *testing.T, patterns ...string) []string {
	t.Helper()
	var found []string
	for _, p := range patterns {
		m, err := filepath.Glob(p)
		if err != nil {
			t.Fatal(err)
		}
		found = append(found, m...)
	}
	return found
}

func read(t *testing.T, path string) string {
	t.Helper()
	return strings.TrimSpace(string(readBytes(t, path)))
}

func readBytes(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// processes returns the processes whose command line contains text.
func processes(t *testing.T, text string) []string {
	t.Helper()
	var found []string
	for _, path := range glob(t, "/proc/[0-9]*/cmdline") {
		data, err := os.ReadFile(path)
		if err != nil {
			continue // the process has exited
		}
		line := strings.ReplaceAll(string(data), "\x00", " ")
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// kill kills a process to simulate a crash, and waits until it has exited.
func kill(t *testing.T, pid int) {
	t.Helper()
	if pid == 0 {
		t.Fatal("no process to kill")
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for alive(pid) {
	}
}

// alive reports whether any thread of a process is running, and so may hold its lock. A pidfd
// becomes readable once all have exited; a listing of /proc/PID/task can miss threads while others exit.
func alive(pid int) bool {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	readable, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return err != nil || readable == 0
}
