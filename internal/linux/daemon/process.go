package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// KillTimeout is how long the kernel may take to tear down a killed process.
const KillTimeout = 10 * time.Second

// A Process is referenced by a pidfd, so PID reuse cannot confuse it with another. It need not be a
// child. Calls of Wait and Stop must not overlap.
type Process struct {
	PID int

	file *os.File
	raw  syscall.RawConn
}

// Open opens the process that currently has the given PID. If there is none, the error is
// [syscall.ESRCH].
func Open(pid int) (*Process, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	p := &Process{PID: pid, file: os.NewFile(uintptr(fd), "pidfd")}
	p.raw, err = p.file.SyscallConn()
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Start starts a process in its own session, so that it outlives this one. argv[0] is the path of
// its binary. A nil stdout or stderr discards that output.
func Start(argv, env []string, stdout, stderr *os.File) (*Process, error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	files := []*os.File{null, stdout, stderr}
	for i := range files {
		if files[i] == nil {
			files[i] = null
		}
	}
	child, err := os.StartProcess(argv[0], argv, &os.ProcAttr{
		Dir:   "/",
		Env:   append([]string{}, env...), // nil would inherit the environment
		Files: files,
		Sys:   &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return nil, err
	}
	p, err := Open(child.Pid)
	if err != nil {
		// Without a pidfd the child cannot be supervised, so it must not be left running.
		errKill := child.Kill()
		_, errWait := child.Wait()
		return nil, errors.Join(err, errKill, errWait)
	}
	return p, child.Release()
}

// Close releases the pidfd. The process keeps running.
func (p *Process) Close() { _ = p.file.Close() } // nothing was written

// Wait returns nil when the process has exited, or ctx's error. It reaps the process if it is a child.
func (p *Process) Wait(ctx context.Context) error {
	if err := p.file.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		_ = p.file.SetReadDeadline(time.Now()) // fails only after Close
		close(interrupted)
	})
	err := p.raw.Read(func(fd uintptr) bool {
		// A pidfd is readable once its process has exited.
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		for errors.Is(err, unix.EINTR) {
			n, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		}
		if n <= 0 {
			return false
		}
		// This fails for a process that is not a child, which init reaps.
		_ = unix.Waitid(unix.P_PIDFD, int(fd), nil, unix.WEXITED|unix.WNOHANG, nil)
		return true
	})
	if !stop() {
		// The callback has started. If it set its deadline after this call, it would interrupt a later Wait.
		<-interrupted
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return ctx.Err()
	}
	return err
}

// Signal sends a signal. It is not an error if the process has exited.
func (p *Process) Signal(signal syscall.Signal) error {
	var errSend error
	err := p.raw.Control(func(fd uintptr) { errSend = unix.PidfdSendSignal(int(fd), signal, nil, 0) })
	if err := errors.Join(err, errSend); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("signal process %d: %w", p.PID, err)
	}
	return nil
}

// Stop sends SIGTERM, and kills the process after timeout or when ctx is done.
func (p *Process) Stop(ctx context.Context, timeout time.Duration) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	grace, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if p.Wait(grace) == nil {
		return nil
	}
	return p.Kill(ctx)
}

// Kill sends SIGKILL and waits up to KillTimeout for the exit, even if ctx is done.
func (p *Process) Kill(ctx context.Context) error {
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), KillTimeout)
	defer cancel()
	if p.Wait(ctx) != nil { // probably in uninterruptible sleep on a disk
		return fmt.Errorf("process %d still exists %s after SIGKILL", p.PID, KillTimeout)
	}
	return nil
}
