package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
)

// grace is how long a component has to exit before it is killed. An API server with open watches
// would take a minute, and acknowledged writes are already in etcd.
const grace = 3 * time.Second

// A process is a component that was started.
type process struct {
	cmd      *exec.Cmd
	stopping atomic.Bool   // the exit was requested
	done     chan struct{} // closed when the process has exited
}

// launch runs the functions received from starts on one OS thread until ctx is done.
// PR_SET_PDEATHSIG kills a child when the thread that started it exits, and Go may retire any
// unlocked thread. Using a locked thread ties the components' lifetime to that of this process.
func launch(ctx context.Context, starts <-chan func()) {
	runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
	for {
		select {
		case <-ctx.Done():
			return
		case start := <-starts:
			start()
		}
	}
}

// startProcess starts a component and watches it.
func (c *Cluster) startProcess(ctx context.Context, name Component) error {
	log, err := os.OpenFile(c.LogFile(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open the log of %s: %w", name, err)
	}
	defer log.Close()
	args := append([]string{string(name)}, c.arguments(name)...)
	p := &process{
		cmd:  exec.Command(c.cfg.Program, append(args, c.cfg.Arguments[name]...)...), //nolint:noctx // outlives the call
		done: make(chan struct{}),
	}
	p.cmd.Dir = c.cfg.Dir
	p.cmd.Stdout, p.cmd.Stderr = log, log
	// Use a separate process group, so that Ctrl-C in a terminal reaches only this process.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}

	started := make(chan error, 1)
	select {
	case c.starts <- func() { started <- p.cmd.Start() }:
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := <-started; err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	c.mu.Lock()
	c.processes[name] = p
	c.mu.Unlock()
	go c.watch(name, p)
	return nil
}

// watch waits for p to exit, reports an unexpected exit and closes p.done.
func (c *Cluster) watch(name Component, p *process) {
	err := p.cmd.Wait()
	if !p.stopping.Load() {
		c.ended <- fmt.Errorf("%s ended by itself: %w (see %s)", name, cause(err), c.LogFile(name))
	}
	close(p.done)
}

func cause(err error) error {
	if err == nil {
		return errors.New("exit status 0")
	}
	return err
}

// PID returns the process ID of a component, which must be running.
func (c *Cluster) PID(name Component) int { return c.process(name).cmd.Process.Pid }

// process returns the running process of a component, or nil.
func (c *Cluster) process(name Component) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[name]
}

// stopProcess sends sig and waits for the process to exit, killing it after the grace period.
func (c *Cluster) stopProcess(name Component, sig syscall.Signal) error {
	p := c.process(name)
	if p == nil {
		return fmt.Errorf("%s is not running", name)
	}
	p.stopping.Store(true)
	timer := time.NewTimer(grace)
	defer timer.Stop()
	// Signaling fails only if the process has already exited. A frozen process must be resumed to
	// handle the signal.
	_ = p.cmd.Process.Signal(sig)
	_ = p.cmd.Process.Signal(syscall.SIGCONT)
	select {
	case <-p.done:
	case <-timer.C:
		c.cfg.Log.Debug("Component did not exit in time; killing it", "component", string(name))
		_ = p.cmd.Process.Kill()
		<-p.done
	}
	c.mu.Lock()
	delete(c.processes, name)
	c.mu.Unlock()
	c.cfg.Log.Debug("Component exited", "component", string(name))
	return nil
}
