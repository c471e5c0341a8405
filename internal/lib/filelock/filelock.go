// Package filelock provides mutual exclusion between processes, using flock(2) on a file or
// directory. The kernel releases a lock when its process exits for any reason.
//
// All functions are safe for concurrent use.
package filelock

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// IsLocked briefly takes a shared lock. Take therefore retries, within these limits, while only shared
// locks are in its way.
const (
	maxAttempts   = 200
	retryInterval = 10 * time.Millisecond
)

// ErrLocked is returned when another process has locked the file.
var ErrLocked = errors.New("locked by another process")

// A Lock is an open file that is locked.
type Lock struct{ *os.File }

// Take locks f exclusively. On failure it closes f. If the file has another Lock, Take returns
// ErrLocked without waiting.
func Take(f *os.File) (Lock, error) {
	err := flock(f, unix.LOCK_EX)
	for i := 1; i < maxAttempts && errors.Is(err, ErrLocked) && !lockedExclusively(f); i++ {
		<-time.After(retryInterval)
		err = flock(f, unix.LOCK_EX)
	}
	if err != nil {
		return Lock{}, errors.Join(err, f.Close())
	}
	return Lock{f}, nil
}

// Close unlocks and closes the file. Closing alone would not release the lock while a child process
// is between fork and exec.
func (l Lock) Close() error {
	err := flock(l.File, unix.LOCK_UN)
	return errors.Join(err, l.File.Close())
}

// IsLocked reports whether there is a Lock on path. It is false if path cannot be opened.
func IsLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return lockedExclusively(f)
}

// lockedExclusively reports whether f is locked exclusively through another descriptor.
func lockedExclusively(f *os.File) bool {
	err := flock(f, unix.LOCK_SH)
	if err == nil {
		err = flock(f, unix.LOCK_UN)
	}
	return errors.Is(err, ErrLocked)
}

func flock(f *os.File, how int) error {
	switch err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		return ErrLocked
	case err != nil:
		return &fs.PathError{Op: "flock", Path: f.Name(), Err: err}
	}
	return nil
}
