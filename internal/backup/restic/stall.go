package restic

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/osthread"
)

const (
	// stallTimeout is how long restic may take to read minProgress bytes. restic has no timeout of its own
	// for an sftp server or a disk that stops responding.
	stallTimeout = 5 * time.Minute
	// minProgress exceeds what the Go runtime of an idle restic reads, and is less than an upload reads at the
	// lowest limit.
	minProgress = 128 << 10
)

// runIfStarts calls run on a thread of its own, and abandons it with [fscall.ErrTimeout] unless it calls started
// within timeout. started reports whether it was called in time.
//
// No program can start while this process has a file open on a hung FUSE filesystem: execve(2) closes the child's
// copy of the descriptor, and waits for the server to flush it.
func runIfStarts(ctx context.Context, timeout time.Duration, run func(started func() bool) error) error {
	ctx, abandon := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abandon(nil)
	timer := time.AfterFunc(timeout, func() { abandon(fscall.ErrTimeout) })
	defer timer.Stop()
	_, err := fscall.Await(ctx, func() (struct{}, error) {
		return struct{}{}, osthread.Run(func() error { return run(timer.Stop) })
	})
	return err
}

// waitWhileBusy waits for a started restic, and kills it if it makes no progress. Progress is what the
// process reads, which covers all commands: an upload reads temporary files, and a download the network.
// Unchanged files are not read, so the files that restic has reported count too.
func waitWhileBusy(cmd *exec.Cmd, reported *progressCounter, timeout time.Duration) error {
	const checks = 10
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	ticker := time.NewTicker(timeout / checks)
	defer ticker.Stop()

	var lastRead, lastFiles int64
	for idle := 0; idle < checks; {
		select {
		case err := <-exited:
			return err
		case <-ticker.C:
		}
		idle++
		files := reported.files.Load()
		// A kernel without I/O accounting gives no evidence of a stall.
		if read, err := bytesRead(cmd.Process.Pid); err != nil || read-lastRead >= minProgress || files != lastFiles {
			lastRead, lastFiles, idle = read, files, 0
		}
	}

	killChildren(cmd.Process.Pid)
	_ = cmd.Process.Kill() // It fails only if restic has exited.
	<-exited               //nolint:errcheck // the error is that of the kill
	return &Error{Cause: ErrUnreachable, Message: fmt.Sprintf("no progress for %v", timeout)}
}

func bytesRead(pid int) (read int64, _ error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(string(data), "rchar: %d", &read)
	return read, err
}

// killChildren kills restic's ssh or rclone, which has a process group of its own and would go on waiting
// for its server. A process that has exited meanwhile is no error.
func killChildren(pid int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		data, _ := os.ReadFile(list)
		for field := range strings.FieldsSeq(string(data)) {
			if child, err := strconv.Atoi(field); err == nil {
				_ = syscall.Kill(child, syscall.SIGKILL)
			}
		}
	}
}
