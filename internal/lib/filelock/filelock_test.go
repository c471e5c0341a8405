package filelock_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func open(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.Open(path)
	testkit.Must(t, err)
	return f
}

func TestOneAtATime(t *testing.T) {
	dir := t.TempDir()
	if filelock.IsLocked(dir) || filelock.IsLocked(filepath.Join(dir, "absent")) {
		t.Error("held before it was taken")
	}
	lock, err := filelock.Take(open(t, dir))
	testkit.Must(t, err)
	second := open(t, dir)
	if _, err := filelock.Take(second); !errors.Is(err, filelock.ErrLocked) || !filelock.IsLocked(dir) {
		t.Errorf("while it is taken: %v, held %v", err, filelock.IsLocked(dir))
	}
	if err := second.Close(); !errors.Is(err, os.ErrClosed) {
		t.Errorf("the file that could not be locked is still open: %v", err)
	}
	testkit.Must(t, lock.Close())
	if filelock.IsLocked(dir) {
		t.Error("held after Close")
	}
}

// A child has a copy of every descriptor from its fork to its exec.
func TestNotLeftWithAChild(t *testing.T) {
	dir := t.TempDir()
	lock, err := filelock.Take(open(t, dir))
	testkit.Must(t, err)
	inherited, err := unix.Dup(int(lock.Fd()))
	testkit.Must(t, err)
	defer func() { testkit.Must(t, unix.Close(inherited)) }()
	testkit.Must(t, lock.Close())
	if filelock.IsLocked(dir) {
		t.Error("held after Close")
	}
}

// A concurrent "holdfast status" must not prevent "holdfast up" from starting.
func TestTakeWaitsForSharedLocks(t *testing.T) {
	for name, released := range map[string]bool{"released": true, "never released": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				reader, f := open(t, dir), open(t, dir)
				defer reader.Close()
				testkit.Must(t, unix.Flock(int(reader.Fd()), unix.LOCK_SH))
				taken := make(chan error, 1)
				go func() {
					lock, err := filelock.Take(f)
					if err == nil {
						err = lock.Close()
					}
					taken <- err
				}()
				synctest.Wait()
				want := filelock.ErrLocked
				if released {
					testkit.Must(t, unix.Flock(int(reader.Fd()), unix.LOCK_UN))
					want = nil
				}
				if err := <-taken; !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
		})
	}
}
