// Package procfs reads process resource usage and a description of the host from /proc, for
// benchmarks.
package procfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Usage is the resource usage of a process. Sizes are in bytes.
type Usage struct {
	Anon int64         `json:"rssAnon"`
	RSS  int64         `json:"rss"`
	CPU  time.Duration `json:"cpu"`
}

// ReadUsage reads the Usage of one process.
func ReadUsage(pid int) (Usage, error) {
	status, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "status"))
	if err != nil {
		return Usage{}, err
	}
	var u Usage
	if u.Anon, err = kibField(string(status), "RssAnon:"); err != nil {
		return Usage{}, err
	}
	if u.RSS, err = kibField(string(status), "VmRSS:"); err != nil {
		return Usage{}, err
	}
	u.CPU, err = cpuTime(pid)
	return u, err
}

// kibField returns a size of /proc/PID/status or /proc/meminfo in bytes.
func kibField(text, field string) (int64, error) {
	kib, err := numberField(strings.ReplaceAll(text, " kB\n", "\n"), field)
	return kib << 10, err
}

// numberField returns the number that follows a field's name.
func numberField(text, field string) (int64, error) {
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(line, field)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(strings.TrimSpace(rest), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s %w", field, err)
		}
		return n, nil
	}
	return 0, fmt.Errorf("no %s", field)
}

// cpuTime reads the CPU clock of a process, which is exact and includes its threads that have exited. A sum
// over /proc/PID/task would not, and containerd ends a thread for each network namespace that it creates.
// /proc/PID/stat charges a whole clock tick to the process that is running when the tick fires. On
// an idle host that is the process which the same tick woke, so it overstates usage several times.
func cpuTime(pid int) (time.Duration, error) {
	const schedulerClock = 2
	clock := int32(^pid<<3 | schedulerClock) // as clock_getcpuclockid(3) computes it
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return 0, fmt.Errorf("read the CPU clock of process %d: %w", pid, err)
	}
	return time.Duration(used.Nano()), nil
}

// FindContainerd returns the process of the private containerd in root.
func FindContainerd(root string) (int, error) {
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return 0, err
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited
		}
		args := strings.Split(string(data), "\x00")
		if filepath.Base(args[0]) == "containerd" && strings.Contains(string(data), root+"/") {
			return strconv.Atoi(filepath.Base(filepath.Dir(file)))
		}
	}
	return 0, fmt.Errorf("no containerd runs for %s", root)
}

// FindShims returns the processes of the shims that belong to the containerd with the given socket.
func FindShims(socket string) ([]int, error) {
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return nil, err
	}
	var pids []int
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited
		}
		args := strings.Split(string(data), "\x00")
		if !strings.HasPrefix(filepath.Base(args[0]), "containerd-shim") || !slices.Contains(args, socket) {
			continue
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err != nil {
			return nil, err
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

// A Machine describes the host on which a benchmark ran.
type Machine struct {
	CPU    string `json:"cpu"`
	Cores  int    `json:"cores"`
	Memory int64  `json:"memory"` // bytes
	Kernel string `json:"kernel"`
	Cgroup string `json:"cgroup"`
	Load   string `json:"load"` // of the last minute, before the run
}

// ReadMachine reads all but the number of cores.
func ReadMachine(cores int) (Machine, error) {
	m := Machine{Cores: cores, CPU: "unknown", Cgroup: "v1"}
	meminfo, errMem := os.ReadFile("/proc/meminfo")
	release, errKernel := os.ReadFile("/proc/sys/kernel/osrelease")
	load, errLoad := os.ReadFile("/proc/loadavg")
	cpuinfo, errCPU := os.ReadFile("/proc/cpuinfo")
	if err := errors.Join(errMem, errKernel, errLoad, errCPU); err != nil {
		return m, err
	}
	m.Kernel = strings.TrimSpace(string(release))
	m.Load, _, _ = strings.Cut(string(load), " ")
	for line := range strings.Lines(string(cpuinfo)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == "model name" {
			m.CPU = strings.TrimSpace(value)
			break
		}
	}
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		m.Cgroup = "v2"
	}
	var err error
	m.Memory, err = kibField(string(meminfo), "MemTotal:")
	return m, err
}
