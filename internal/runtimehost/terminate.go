package runtimehost

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"
)

// Terminate sends SIGTERM once to each container process, and waits until they exit or grace expires.
// It does not need containerd. It spares pause processes: their exit would kill a shared PID namespace
// at once.
func (h *Host) Terminate(ctx context.Context, grace time.Duration) error {
	if err := h.cfg.validate(); err != nil {
		return fmt.Errorf("stop containers: %w", err)
	}
	h.cfg.discardExits()
	limit := time.After(grace)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	signaled := map[int]bool{}
	pauses := h.cfg.pausePIDs()
	for {
		pids, err := cgroupProcesses(h.cfg.cgroups())
		if err != nil {
			return err
		}
		pids = slices.DeleteFunc(pids, func(pid int) bool { return pauses[pid] || isExiting(pid) })
		if len(pids) == 0 {
			return nil
		}
		for _, pid := range pids {
			if !signaled[pid] {
				signaled[pid] = true
				_ = syscall.Kill(pid, syscall.SIGTERM) // it may have exited
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-limit:
			return nil // the caller kills them next
		case <-tick.C:
		}
	}
}

// pausePIDs returns a map that is true for the PID of each sandbox's pause process. It skips bundles that
// it cannot read.
func (c Config) pausePIDs() map[int]bool {
	pids := map[int]bool{}
	tasks, _ := c.tasks()
	for _, t := range tasks {
		pids[t.pid] = t.sandbox
	}
	return pids
}
