package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
)

// cniCache is libcni's result cache, with one file per pod and network. Its path is not
// configurable.
const cniCache = "/var/lib/cni/results"

// Stop stops containerd and kills its remaining shims and containers. For a graceful shutdown, stop
// the pods first. It succeeds if nothing is running.
func (h *Host) Stop(ctx context.Context) error {
	if err := h.cfg.validate(); err != nil {
		return fmt.Errorf("stop the container runtime: %w", err)
	}

	// containerd is stopped first, or it would race to clean up after the dying shims. The remaining
	// processes are killed even after an error, so that as little as possible survives.
	var errs []error
	running, err := h.cfg.findContainerd()
	errs = append(errs, err)
	for _, p := range running {
		h.cfg.Progress("stopping the container runtime")
		errs = append(errs, p.Stop(ctx, h.stopTimeout))
		p.Close()
		h.cfg.Log.Info("stopped the container runtime", "pid", p.PID)
	}

	h.cfg.discardExits()
	errs = append(errs, h.killRemaining(ctx))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("stop the container runtime: %w", err)
	}
	return nil
}

// Kill kills all containers and their shims immediately. It does not need containerd.
func (h *Host) Kill(ctx context.Context) error {
	if err := h.cfg.validate(); err != nil {
		return err
	}
	return h.killRemaining(ctx)
}

// StopPods runs containerd while stopPods stops the pods gracefully. It adopts a running containerd
// and replaces a hung containerd. If a shim hangs, StopPods stops its containers directly, kills the
// shim, and retries stopPods after a failure. If containerd cannot be started, started is false and err
// is the cause.
func (h *Host) StopPods(ctx context.Context, stopPods func(context.Context) error) (started bool, err error) {
	h.shims.draining.Store(true)
	running, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1) // buffered so that the goroutine never blocks
	go func() { ended <- h.Run(running) }()
	select {
	case <-h.Ready():
		err = stopPods(ctx)
		// One retry may not be enough: calls also fail while containerd cleans up after a killed shim.
		const maxAttempts = 5
		for attempt := 1; attempt <= maxAttempts; attempt++ {
			if err == nil || !h.shims.killed.Load() {
				break
			}
			if retry.Sleep(ctx, retry.Backoff(attempt, time.Second, maxBackoff)) {
				err = stopPods(ctx)
			}
		}
		stop()
		errRun := <-ended
		return true, errors.Join(err, errRun)
	case err = <-ended:
		return false, err
	}
}

// HasProcesses reports whether the instance's containerd, or any of its shims or containers, is
// running.
func (h *Host) HasProcesses() (bool, error) {
	if err := h.cfg.validate(); err != nil {
		return false, err
	}
	hasContainerd, errContainerd := anyFound(h.cfg.findContainerd())
	hasPods, errPods := h.HasPods()
	return hasContainerd || hasPods, errors.Join(errContainerd, errPods)
}

// HasPods reports whether any of the instance's shims or containers is running.
func (h *Host) HasPods() (bool, error) {
	if err := h.cfg.validate(); err != nil {
		return false, err
	}
	hasShims, errShims := anyFound(h.cfg.findShims())
	containers, errContainers := cgroupProcesses(h.cfg.cgroups())
	return hasShims || len(containers) > 0, errors.Join(errShims, errContainers)
}

// anyFound closes the result of a search for processes and reports whether it had any.
func anyFound(found []*daemon.Process, err error) (bool, error) {
	closeAll(found)
	return len(found) > 0, err
}

// killRemaining kills the processes in the instance's cgroups, the shims and their children, until
// none is left.
func (h *Host) killRemaining(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, daemon.KillTimeout, fmt.Errorf("still running %s after SIGKILL", daemon.KillTimeout))
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	began := time.Now()
	for {
		// A PID namespace cannot end until its zombies are reaped, which a hung shim never does. So after
		// half the timeout, the shims are killed together with the containers.
		allAtOnce := time.Since(began) > daemon.KillTimeout/2
		left, err := h.killOnce(allAtOnce)
		if err != nil {
			return err
		}
		if len(left) == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("processes %v: %w", left, context.Cause(ctx))
		case <-tick.C:
		}
	}
}

// killOnce sends SIGKILL to the remaining processes and returns their PIDs. It kills containers
// before shims, unless allAtOnce is set, because a container may be identifiable only as a shim's
// child.
func (h *Host) killOnce(allAtOnce bool) (left []int, err error) {
	shims, err := h.cfg.findShims()
	if err != nil {
		return nil, err
	}
	defer closeAll(shims)
	containers, err := cgroupProcesses(h.cfg.cgroups())
	if err != nil {
		return nil, err
	}

	var parents []int
	for _, p := range shims {
		parents = append(parents, p.PID)
	}

	children, err := childrenOf(parents...)
	if err != nil {
		return nil, err
	}

	containers = append(containers, children...)
	var errs []error
	for _, pid := range containers {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("kill %d: %w", pid, err))
		}
	}

	if len(containers) > 0 && !allAtOnce {
		return containers, errors.Join(errs...)
	}
	for _, p := range shims {
		errs = append(errs, p.Signal(syscall.SIGKILL))
		reap(p.PID)
		left = append(left, p.PID)
	}
	return append(left, containers...), errors.Join(errs...)
}

// Remove stops all processes and removes everything that Run and containerd created: the instance's
// cgroups, mounts, network and directories. Once the processes have stopped, it continues after
// errors and returns them all. It is idempotent. notes explains anything that was deliberately left
// in place.
func (h *Host) Remove(ctx context.Context) (notes []string, err error) {
	if err := h.cfg.validate(); err != nil {
		return nil, fmt.Errorf("remove the container runtime: %w", err)
	}

	// A container that still runs needs its network and its files.
	if err := h.Stop(ctx); err != nil {
		return nil, err
	}

	var errs []error
	for _, dir := range h.cfg.cgroups() {
		errs = append(errs, removeCgroup(dir))
	}

	notes, err = h.net().Remove(ctx)
	errs = append(errs, err)
	errs = append(errs, h.cfg.removeCNICache())
	if err := hostfirewall.LeaveZone(ctx, h.cfg.Bridge); err != nil {
		notes = append(notes, fmt.Sprintf("firewalld lists %s until its next reload: %v", h.cfg.Bridge, err))
	}

	for _, dir := range []string{h.cfg.containerdDir(), h.cfg.cniDir(), h.cfg.RunDir} {
		errs = append(errs, mounttree.Remove(dir))
	}
	for _, path := range []string{h.cfg.logFile(), h.cfg.logFile() + ".1"} {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}

	removeIfEmpty(filepath.Dir(h.cfg.logFile()))
	removeIfEmpty(filepath.Dir(h.cfg.RunDir)) // shared by all instances
	if err := errors.Join(errs...); err != nil {
		return notes, fmt.Errorf("remove the container runtime: %w", err)
	}
	return notes, nil
}

// cgroups returns the instance's cgroup directory in the v2 hierarchy, or in every v1 and hybrid
// hierarchy.
func (c Config) cgroups() []string {
	const root = "/sys/fs/cgroup"
	pattern := filepath.Join(root, "*", c.CgroupParent)
	if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err == nil {
		pattern = filepath.Join(root, c.CgroupParent)
	}
	found, err := filepath.Glob(pattern)
	if err != nil {
		return nil // validate rejects malformed patterns
	}
	return found
}

// cgroupProcesses returns the PIDs in the given cgroup directories and their descendants.
func cgroupProcesses(dirs []string) ([]int, error) {
	seen := map[int]bool{}
	var pids []int
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil // the cgroup has been removed
			}
			if err != nil {
				return err
			}
			if d.Name() != "cgroup.procs" {
				return nil
			}
			data, err := os.ReadFile(path)
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.EOPNOTSUPP) {
				return nil // removed, or a threaded cgroup, whose parent lists the processes
			}
			if err != nil {
				return err
			}
			for word := range strings.FieldsSeq(string(data)) {
				pid, err := strconv.Atoi(word)
				isOtherProcess := err == nil && pid > 0 && pid != os.Getpid()
				if isOtherProcess && !seen[pid] {
					seen[pid] = true
					pids = append(pids, pid)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return pids, nil
}

// removeCgroup removes dir and its descendants, deepest first. It removes only directories; the
// kernel owns the files.
func removeCgroup(dir string) error {
	var dirs []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, path)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	errs := []error{err}
	for _, path := range slices.Backward(dirs) {
		if err := unix.Rmdir(path); err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, fmt.Errorf("remove cgroup %s: %w", path, err))
		}
	}
	return errors.Join(errs...)
}

// removeCNICache removes libcni's files for this instance's network, and the directories if they
// become empty.
func (c Config) removeCNICache() error {
	entries, err := os.ReadDir(cniCache)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), c.network()+"-") {
			errs = append(errs, os.Remove(filepath.Join(cniCache, e.Name())))
		}
	}
	removeIfEmpty(cniCache)
	removeIfEmpty(filepath.Dir(cniCache))
	return errors.Join(errs...)
}

// removeIfEmpty removes a directory if it exists and is empty.
func removeIfEmpty(dir string) { _ = unix.Rmdir(dir) }
