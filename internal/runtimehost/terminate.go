package runtimehost

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// Terminate sends SIGTERM to all container processes and waits until they exit or grace expires.
func (h *Host) Terminate(ctx context.Context, grace time.Duration) error {
	if err := h.cfg.validate(); err != nil {
		return fmt.Errorf("stop containers: %w", err)
	}
	return h.cfg.terminate(ctx, grace, func() ([]int, error) { return cgroupProcesses(h.cfg.cgroups()) })
}

// terminate sends SIGTERM once to each process that list returns, and waits until they exit or
// grace expires. It spares pause processes: their exit would kill a shared PID namespace at once.
func (c Config) terminate(ctx context.Context, grace time.Duration, list func() ([]int, error)) error {
	limit := time.After(grace)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	signaled, pauses := map[int]bool{}, c.pausePIDs()
	for {
		pids, err := list()
		pids = slices.DeleteFunc(pids, func(pid int) bool { return pauses[pid] || isExiting(pid) })
		if err != nil || len(pids) == 0 {
			return err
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

// pausePIDs returns the first processes of the sandboxes. It skips bundles that it cannot read.
func (c Config) pausePIDs() map[int]bool {
	pids := map[int]bool{}
	tasks, _ := names(c.bundle(criNamespace, ""))
	for _, task := range tasks {
		var spec struct{ Annotations map[string]string }
		data, _ := os.ReadFile(filepath.Join(c.bundle(criNamespace, task), "config.json"))
		if json.Unmarshal(data, &spec) == nil && spec.Annotations["io.kubernetes.cri.container-type"] == "sandbox" {
			pids[c.initPID(task)] = true
		}
	}
	return pids
}
