package runtimehost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"
)

// hungTimeout is how long a shim may be silent before it is killed: twice what containerd allows.
const hungTimeout = 10 * time.Second

// StopHungShims stops the containers that containerd cannot reach because their shim does not
// respond. It sends them SIGTERM, waits until they exit or grace expires, and kills the shim.
func (h *Host) StopHungShims(ctx context.Context, grace time.Duration) error {
	if err := h.cfg.validate(); err != nil {
		return fmt.Errorf("stop hung shims: %w", err)
	}
	announce := sync.OnceFunc(func() {
		h.cfg.Progress(fmt.Sprintf("a shim is not responding; signalling its containers directly and waiting up to %s", grace))
	})
	err := h.cfg.forEachHungShim(ctx, func(shim *process) error {
		announce()
		if err := h.cfg.terminate(ctx, grace, func() ([]int, error) { return childrenOf(shim.pid) }); err != nil {
			return err
		}
		return shim.signal(syscall.SIGKILL)
	})
	if err != nil {
		return fmt.Errorf("stop hung shims: %w", err)
	}
	return nil
}

// killHungShims kills the shims that do not respond. A starting containerd kills the containers of
// such a shim anyway, but first waits for each of them, which for a shared shim takes minutes.
func (c Config) killHungShims(ctx context.Context) error {
	return c.forEachHungShim(ctx, func(shim *process) error {
		c.Log.Warn("killing a shim that is not responding; its pods will restart", "pid", shim.pid)
		return shim.signal(syscall.SIGKILL)
	})
}

// forEachHungShim calls f, concurrently, for each bundled shim that is silent for hungTimeout.
func (c Config) forEachHungShim(ctx context.Context, f func(shim *process) error) error {
	tasks, errTasks := names(c.bundle(criNamespace, ""))
	shims, errShims := c.findShims()
	sockets := map[int]string{}
	for _, task := range tasks {
		sockets[c.shimPID(task)] = c.shimSocket(task)
	}
	errs := make([]error, len(shims))
	var pings sync.WaitGroup
	for i, p := range shims {
		pings.Go(func() {
			cmdline, _ := os.ReadFile(procPath(p.pid, "cmdline"))
			bundled := bytes.Contains(cmdline, []byte("/containerd-shim-runc-v2\x00")) // others need not speak ttrpc
			if bundled && errors.Is(ping(ctx, sockets[p.pid], hungTimeout), context.DeadlineExceeded) && ctx.Err() == nil {
				errs[i] = f(p)
			}
			errs[i] = errors.Join(errs[i], p.close())
		})
	}
	pings.Wait()
	return errors.Join(append(errs, errTasks, errShims)...)
}
