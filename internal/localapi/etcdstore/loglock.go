package etcdstore

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	logLockTimeout  = 30 * time.Second
	logLockInterval = 10 * time.Millisecond
)

// awaitLogUnlocked waits until etcd can lock the write-ahead log of the store in dir, which it tries only once.
//
// etcd releases its locks by closing the files. A child process that is between fork and exec still has those
// files open, so the locks can outlast an etcd that has just stopped, such as the one that creates a store.
func awaitLogUnlocked(ctx context.Context, dir string) error {
	logs, err := filepath.Glob(filepath.Join(walDir(dir), "*.wal"))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, logLockTimeout, ErrLocked)
	defer cancel()
	for slices.ContainsFunc(logs, hasLock) {
		if !retry.Sleep(ctx, logLockInterval) {
			return fmt.Errorf("open the log in %s: %w", walDir(dir), context.Cause(ctx))
		}
	}
	return nil
}

// hasLock reports whether a file has a lock of fcntl(2). It takes none, because a child could inherit that too.
func hasLock(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false // etcd reports the error
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
