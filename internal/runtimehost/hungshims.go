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

	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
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
	err := h.cfg.forEachHungShim(ctx, func(shim *daemon.Process) error {
		announce()
		if err := h.cfg.terminate(ctx, grace, func() ([]int, error) { return childrenOf(shim.PID) }); err != nil {
			return err
		}
		return shim.Signal(syscall.SIGKILL)
	})
	if err != nil {
		return fmt.Errorf("stop hung shims: %w", err)
	}
	return nil
}

// killHungShims kills the shims that do not respond. A starting containerd kills the containers of
// such a shim anyway, but first waits for each of them, which for a shared shim takes minutes.
func (c Config) killHungShims(ctx context.Context) error {
	return c.forEachHungShim(ctx, func(shim *daemon.Process) error {
		c.Log.Warn("killing a shim that is not responding; its pods will restart", "pid", shim.PID)
		return shim.Signal(syscall.SIGKILL)
	})
}

// forEachHungShim calls f, concurrently, for each bundled shim that is silent for hungTimeout.
func (c Config) forEachHungShim(ctx context.Context, f func(shim *daemon.Process) error) error {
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
			cmdline, _ := os.ReadFile(procPath(p.PID, "cmdline"))
			bundled := bytes.Contains(cmdline, []byte("/containerd-shim-runc-v2\x00")) // others need not speak ttrpc
			if bundled && errors.Is(ping(ctx, sockets[p.PID], hungTimeout), context.DeadlineExceeded) && ctx.Err() == nil {
				errs[i] = f(p)
			}
			p.Close()
		})
	}
	pings.Wait()
	return errors.Join(append(errs, errTasks, errShims)...)
}
