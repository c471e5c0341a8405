package clusterdns

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns/handover"
)

// A process is a name server, held by a pidfd because it need not be a child.
type process struct {
	pid  int
	file *os.File
	raw  syscall.RawConn
}

func openProcess(pid int) (*process, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if errors.Is(err, unix.ESRCH) {
		return nil, handover.ErrNotRunning
	}
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	p := &process{pid: pid, file: os.NewFile(uintptr(fd), "pidfd")}
	if p.raw, err = p.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, p.close())
	}
	return p, nil
}

func (p *process) close() error { return p.file.Close() }

// wait reports whether the process exits before the timeout and before ctx is
// done. It reaps the process if it is a child.
func (p *process) wait(ctx context.Context, timeout time.Duration) bool {
	_ = p.file.SetReadDeadline(time.Now().Add(timeout)) // fails only after close
	defer context.AfterFunc(ctx, func() { _ = p.file.SetReadDeadline(time.Now()) })()
	return p.raw.Read(func(fd uintptr) bool {
		// A pidfd is readable once its process has exited.
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		if err != nil || n == 0 {
			return false
		}
		_ = unix.Waitid(unix.P_PIDFD, int(fd), nil, unix.WEXITED|unix.WNOHANG, nil)
		return true
	}) == nil
}

// stop sends a signal and waits for the process to exit.
func (p *process) stop(ctx context.Context, signal syscall.Signal) error {
	var errSignal error
	err := p.raw.Control(func(fd uintptr) { errSignal = unix.PidfdSendSignal(int(fd), signal, nil, 0) })
	if err := errors.Join(err, errSignal); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("signal process %d: %w", p.pid, err)
	}
	if !p.wait(ctx, stopTimeout) {
		return fmt.Errorf("process %d is still running after %s", p.pid, unix.SignalName(signal))
	}
	return nil
}
