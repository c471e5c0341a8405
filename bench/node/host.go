package main

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// jobVariable is the environment variable that passes a job to the command on an isolated host.
	jobVariable = "HOLDFAST_BENCH_JOB"
	// hostName and hostAddress are set by host.sh.
	hostName, hostAddress = "bench", "192.0.2.2"
)

//go:embed host.sh
var hostScript string

// A job is one phase of a contender's measurement.
type job struct {
	Contender          string
	Phase              phase
	Method             method
	Holdfast, Upstream string // absolute paths
	Crun               string // an absolute path, or empty
}

// A phase is what a job measures.
type phase string

const (
	phaseStart phase = "start"
	phaseGrow  phase = "grow"
	phaseCRDs  phase = "crds"
	phaseAge   phase = "age"
	phaseCrun  phase = "crun"
)

// runOnNewHost runs a job in new network, mount, PID, UTS, IPC and cgroup namespaces, and returns
// its output. There a contender can use its default paths, ports and cgroups, and every process
// in /proc belongs to it. The kernel removes its processes, mounts and firewall rules with the
// namespaces, however the job ends.
func runOnNewHost(ctx context.Context, j job) (out []byte, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	encoded, err := json.Marshal(j)
	if err != nil {
		return nil, err
	}
	// Not in /tmp, which may be a tmpfs: disk writes are measured.
	dir, err := os.MkdirTemp("/var/tmp", "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	cgroups, err := createCgroups(filepath.Base(dir))
	defer func() { err = errors.Join(err, removeCgroups(cgroups)) }()
	if err != nil {
		return nil, err
	}

	// A cgroup namespace is rooted at the cgroup in which it is created.
	const enter = `for cgroup in "${@:4}"; do echo 0 >"$cgroup/cgroup.procs"; done; exec unshare --cgroup bash -euc "$1" host.sh "$2" "$3"`
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-euc", enter, "enter", hostScript, dir, self}, cgroups...)...)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + dir, jobVariable + "=" + string(encoded)}
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL,
		Setpgid:    true,
	}
	if out, err = cmd.Output(); err != nil {
		return nil, fmt.Errorf("run on an isolated host: %w", cmp.Or(ctx.Err(), err))
	}
	return out, nil
}

// awaitQuiet waits a few seconds at most for the CPUs to be nearly idle. The kernel removes the
// network namespaces and cgroups of the previous host in the background.
func awaitQuiet(ctx context.Context) error {
	const period, attempts = 500 * time.Millisecond, 10
	for range attempts {
		before, errBefore := procfs.HostCPU()
		retry.Sleep(ctx, period)
		after, errAfter := procfs.HostCPU()
		if err := errors.Join(errBefore, errAfter, ctx.Err()); err != nil || after-before < period/10 {
			return err
		}
	}
	return nil
}

// createCgroups creates a cgroup in every hierarchy. It returns their directories, also with an
// error.
func createCgroups(name string) (dirs []string, err error) {
	roots := []string{"/sys/fs/cgroup/cgroup.procs"}
	if _, err := os.Stat(roots[0]); err != nil {
		if roots, err = filepath.Glob("/sys/fs/cgroup/*/cgroup.procs"); err != nil {
			return nil, err
		}
	}
	for _, procs := range roots {
		root := filepath.Dir(procs)
		if _, err := os.Readlink(root); err == nil {
			continue // an alias, such as cpu for cpu,cpuacct
		}
		dir := filepath.Join(root, name)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return dirs, fmt.Errorf("create a cgroup: %w", err)
		}
		dirs = append(dirs, dir)
		// A new cpuset of cgroup v1 is empty, and accepts no process.
		for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
			data, err := os.ReadFile(filepath.Join(root, file))
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, file), data, 0o600)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return dirs, fmt.Errorf("create a cgroup: %w", err)
			}
		}
	}
	return dirs, nil
}

// removeCgroups removes empty cgroups with their descendants.
func removeCgroups(roots []string) error {
	var dirs []string
	var errs []error
	for _, root := range roots {
		errs = append(errs, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		}))
	}
	for _, dir := range slices.Backward(dirs) {
		errs = append(errs, os.Remove(dir))
	}
	return errors.Join(errs...)
}
