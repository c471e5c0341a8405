package hoststats

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/linux/procread"
)

// ticksPerSecond is USER_HZ, the number of clock ticks per second in /proc. It is part of the kernel's ABI
// and the same on every host.
const ticksPerSecond = 100

// Process returns the resource usage of a process and its threads, excluding children. PID 0 means
// the current process. CPU time has a resolution of 10 ms. The working set equals the resident set,
// because the kernel does not report reclaimable memory per process.
func (h *Host) Process(process int) (stats.ContainerStats, error) {
	pid := procName(process)
	dir := filepath.Join("/", h.root, "proc", pid)
	stat, err := os.ReadFile(filepath.Join(dir, "stat"))
	if err != nil {
		return stats.ContainerStats{}, err
	}
	status, err := os.ReadFile(filepath.Join(dir, "status"))
	if err != nil {
		return stats.ContainerStats{}, err
	}
	boot, err := h.BootTime()
	if err != nil {
		return stats.ContainerStats{}, err
	}
	p, err := parseStat(string(stat))
	if err != nil {
		return stats.ContainerStats{}, fmt.Errorf("read /proc/%s/stat: %w", pid, err)
	}

	now := metav1.Now()
	memory := parseMeminfo(status)
	if memory["VmRSS"] == 0 {
		return stats.ContainerStats{}, fmt.Errorf("process %s has no resident memory: it has exited", pid)
	}
	inBytes := func(name string) *uint64 {
		n := uint64(memory[name])
		return &n
	}
	sinceBoot := time.Duration(p.started) * (time.Second / ticksPerSecond)
	return stats.ContainerStats{
		StartTime: metav1.NewTime(boot.Add(sinceBoot)),
		CPU:       &stats.CPUStats{Time: now, UsageCoreNanoSeconds: new(p.cpuTime * uint64(time.Second/ticksPerSecond))},
		Memory: &stats.MemoryStats{
			Time: now, UsageBytes: inBytes("VmRSS"), WorkingSetBytes: inBytes("VmRSS"), RSSBytes: inBytes("RssAnon"),
			PageFaults: &p.faults, MajorPageFaults: &p.majorFaults,
		},
		Swap: &stats.SwapStats{Time: now, SwapUsageBytes: inBytes("VmSwap")},
	}, nil
}

// Cgroup returns the cgroup v2 path of a process; 0 means the current one. It returns "" if the
// host has no v2 hierarchy or the process has exited.
func (h *Host) Cgroup(process int) string {
	groups, _ := os.ReadFile(filepath.Join("/", h.root, "proc", procName(process), "cgroup"))
	for line := range strings.Lines(string(groups)) {
		if group, ok := strings.CutPrefix(line, "0::"); ok {
			return strings.TrimSpace(group)
		}
	}
	return ""
}

// procName returns a process's directory name in /proc; 0 means the current process.
func procName(process int) string {
	if process > 0 {
		return strconv.Itoa(process)
	}
	return "self"
}

// processStat holds the fields used from /proc/PID/stat.
type processStat struct {
	faults, majorFaults uint64
	cpuTime             uint64 // in ticks
	started             uint64 // in ticks since boot
}

// parseStat parses /proc/PID/stat (see proc(5)). The second field, in parentheses, may contain any
// character.
func parseStat(text string) (processStat, error) {
	end := strings.LastIndexByte(text, ')')
	fields := strings.Fields(text[end+1:])
	if end < 0 || len(fields) < 20 {
		return processStat{}, errors.New("too few fields")
	}
	var err error
	// Fields are numbered from 1, as in proc(5). The slice begins with field 3.
	field := func(number int) uint64 {
		n, parseErr := strconv.ParseUint(fields[number-3], 10, 64)
		err = errors.Join(err, parseErr)
		return n
	}
	p := processStat{faults: field(10), majorFaults: field(12), cpuTime: field(14) + field(15), started: field(22)}
	return p, err
}

// Files returns a process's open file and socket counts and its open file limit.
func (h *Host) Files(process int) (cadvisormetrics.Files, error) {
	dir := filepath.Join("/", h.root, "proc", strconv.Itoa(process))
	var files cadvisormetrics.Files
	for d, err := range procread.Descriptors(dir) {
		if err != nil {
			return cadvisormetrics.Files{}, err
		}
		files.Open++
		if strings.HasPrefix(d.Target, "socket:") {
			files.Sockets++
		}
	}

	limits, err := os.ReadFile(filepath.Join(dir, "limits"))
	if err != nil {
		return cadvisormetrics.Files{}, err
	}
	for line := range strings.Lines(string(limits)) {
		rest, ok := strings.CutPrefix(line, "Max open files")
		if !ok {
			continue
		}
		fields := strings.Fields(rest)
		if len(fields) == 0 {
			continue
		}
		if n, err := strconv.ParseUint(fields[0], 10, 64); err == nil { // "unlimited" leaves Limit nil
			files.Limit = &n
		}
	}
	return files, nil
}

// Listener returns the PID of the process that listens on a Unix socket, or 0 if that process is
// not visible, as in another PID namespace.
func (*Host) Listener(ctx context.Context, path string) (process int, err error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0, err
	}

	var peer *unix.Ucred
	var credErr error
	err = raw.Control(func(fd uintptr) { peer, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err == nil {
		err = credErr
	}
	if err != nil {
		return 0, fmt.Errorf("get the peer credentials of %s: %w", path, err)
	}
	return int(peer.Pid), nil
}
