// Package filelock keeps two processes from working on the same thing, by flock(2)
// on a file or a folder. A lock ends with its process, however that ends.
//
// Any goroutine may call its functions.
package filelock

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Held takes a shared lock for a moment. Take tries so often, and so far apart, to get past those.
const (
	attempts = 200
	pause    = 10 * time.Millisecond
)

// ErrHeld is returned when somebody else has the lock.
var ErrHeld = errors.New("locked by another process")

// A Lock is an open file that is locked.
type Lock struct{ *os.File }

// Take locks f exclusively, or closes it and fails. It does not wait for another
// Lock to end: that is ErrHeld.
func Take(f *os.File) (Lock, error) {
	err := flock(f, unix.LOCK_EX)
	for i := 1; i < attempts && errors.Is(err, ErrHeld) && !exclusive(f); i++ {
		<-time.After(pause)
		err = flock(f, unix.LOCK_EX)
	}
	if err != nil {
		return Lock{}, errors.Join(err, f.Close())
	}
	return Lock{f}, nil
}

// Close unlocks the file and closes it. Closing alone would leave the lock with
// any child of ours that is between fork and exec.
func (l Lock) Close() error { return errors.Join(flock(l.File, unix.LOCK_UN), l.File.Close()) }

// Held reports whether there is a Lock on path. It is false if path cannot be opened.
func Held(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return exclusive(f)
}

// exclusive reports whether somebody else has f locked exclusively.
func exclusive(f *os.File) bool {
	err := flock(f, unix.LOCK_SH)
	if err == nil {
		err = flock(f, unix.LOCK_UN)
	}
	return errors.Is(err, ErrHeld)
}

func flock(f *os.File, how int) error {
	switch err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		return ErrHeld
	case err != nil:
		return &fs.PathError{Op: "flock", Path: f.Name(), Err: err}
	}
	return nil
}
