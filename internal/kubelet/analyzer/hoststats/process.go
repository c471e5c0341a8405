package hoststats

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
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
	proc, err := h.process(process)
	if err != nil {
		return stats.ContainerStats{}, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return stats.ContainerStats{}, fmt.Errorf("read /proc/%d/stat: %w", proc.PID, err)
	}
	status, err := proc.NewStatus()
	if err != nil {
		return stats.ContainerStats{}, err
	}
	if status.VmRSS == 0 {
		return stats.ContainerStats{}, fmt.Errorf("process %d has no resident memory: it has exited", proc.PID)
	}
	boot, err := h.BootTime()
	if err != nil {
		return stats.ContainerStats{}, err
	}

	const tick = time.Second / ticksPerSecond
	now := metav1.Now()
	return stats.ContainerStats{
		StartTime: metav1.NewTime(boot.Add(time.Duration(stat.Starttime) * tick)),
		CPU:       &stats.CPUStats{Time: now, UsageCoreNanoSeconds: new(uint64(stat.UTime+stat.STime) * uint64(tick))},
		Memory: &stats.MemoryStats{
			Time: now, UsageBytes: new(status.VmRSS), WorkingSetBytes: new(status.VmRSS), RSSBytes: new(status.RssAnon),
			PageFaults: new(uint64(stat.MinFlt)), MajorPageFaults: new(uint64(stat.MajFlt)),
		},
		Swap: &stats.SwapStats{Time: now, SwapUsageBytes: new(status.VmSwap)},
	}, nil
}

// process opens the directory of a process in /proc; 0 means the current process.
func (h *Host) process(pid int) (procfs.Proc, error) {
	proc, err := h.proc()
	if err != nil {
		return procfs.Proc{}, err
	}
	if pid > 0 {
		return proc.Proc(pid)
	}
	return proc.Self()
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
