package instance

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
)

// ErrRunning is returned by Lock when another process runs the instance.
var ErrRunning = errors.New("already running")

// Lock locks the instance until release is called or this process exits.
func (in *Instance) Lock() (release func() error, err error) {
	path := in.Path("up.lock")
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the instance: %w", err)
	}
	lock, err := filelock.Take(f)
	if errors.Is(err, filelock.ErrHeld) {
		return nil, fmt.Errorf("%s: %w as process %s (see \"holdfast status --root-dir %s\")", in.Root, ErrRunning, in.holder(), in.Root)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the instance: %w", err)
	}
	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintf(f, "%d\n", os.Getpid())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write %s: %w", path, err), lock.Close())
	}
	return lock.Close, nil
}

// Running reports whether a process holds the instance's lock, and its PID.
func (in *Instance) Running() (pid string, running bool) {
	if filelock.Held(in.Path("up.lock")) {
		return in.holder(), true
	}
	return "", false
}

// CheckAccess returns an error if this user may not inspect the instance, in which case Running
// reports false whatever the state.
func (in *Instance) CheckAccess() error {
	if err := unix.Access(in.Path("up.lock"), unix.R_OK); errors.Is(err, fs.ErrPermission) {
		return errNeedsRoot(in.Root)
	}
	return nil
}

func errNeedsRoot(root string) error {
	return fmt.Errorf("the node in %s belongs to root: use sudo (%w)", root, fs.ErrPermission)
}

func (in *Instance) holder() string {
	data, err := os.ReadFile(in.Path("up.lock"))
	if err != nil || len(data) == 0 {
		return "unknown"
	}
	return strings.TrimSpace(string(data))
}
