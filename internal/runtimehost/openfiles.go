package runtimehost

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
)

// maxOpenFiles is the limit of the systemd unit. A hard limit may be a thousand times higher, which is too much
// for the programs that allocate memory for each possible file, or close each at their start.
const maxOpenFiles = 1 << 20

// raiseOpenFiles raises the soft limit on open files that new containers inherit.
//
// A shell's soft limit is usually 1,024. Go raises it for each of its processes, but restores it for their
// children unless it has been set explicitly. So it would pass through containerd, a shim and runc to every
// container. A containerd or shim of an earlier agent is changed too, and running containers are not.
func (c Config) raiseOpenFiles() error {
	var own unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &own); err != nil {
		return err
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, new(raisedLimit(own, own.Max))); err != nil {
		return err
	}

	containerds, errContainerds := c.findContainerd()
	shims, errShims := c.findShims()
	errs := []error{errContainerds, errShims}
	for _, p := range append(containerds, shims...) {
		errs = append(errs, raiseOpenFilesOf(p, own.Max))
		p.Close()
	}
	return errors.Join(errs...) // the processes are independent
}

func raiseOpenFilesOf(p *daemon.Process, hard uint64) error {
	var limit unix.Rlimit
	err := unix.Prlimit(p.PID, unix.RLIMIT_NOFILE, nil, &limit)
	if err == nil {
		err = unix.Prlimit(p.PID, unix.RLIMIT_NOFILE, new(raisedLimit(limit, hard)), nil)
	}
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("process %d: %w", p.PID, err)
	}
	return nil
}

// raisedLimit returns the limit for a process whose hard limit is to be at least hard.
func raisedLimit(limit unix.Rlimit, hard uint64) unix.Rlimit {
	hard = max(hard, limit.Max)
	if limit.Cur == hard {
		return limit // also above maxOpenFiles, because the administrator has chosen it
	}
	return unix.Rlimit{Cur: min(hard, maxOpenFiles), Max: hard}
}
