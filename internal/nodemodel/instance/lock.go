package instance

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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
	if errors.Is(err, filelock.ErrLocked) {
		if err := in.CheckLocal(); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%s: %w as process %s (see %q)", in.Root, ErrRunning, in.lockOwner(), shellword.Command("holdfast status").Flag("--root-dir", in.Root))
	}
	if err != nil {
		return nil, fmt.Errorf("lock the instance: %w", err)
	}

	if namespace := pidNamespace(); namespace != 0 {
		// The label names the PID namespace of this process, for CheckLocal. If it cannot be set, this process
		// counts as local.
		_ = lock.Label(namespace)
	}
	if err := writePID(f); err != nil {
		return nil, errors.Join(fmt.Errorf("write %s: %w", path, err), lock.Close())
	}
	return lock.Close, nil
}

func writePID(f *os.File) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	_, err := fmt.Fprintf(f, "%d\n", os.Getpid())
	return err
}

// Running reports whether a process holds the instance's lock, and its PID.
func (in *Instance) Running() (pid string, running bool) {
	if filelock.IsLocked(in.Path("up.lock")) {
		return in.lockOwner(), true
	}
	return "", false
}

// CheckLocal returns an error that wraps ErrRunning if a process of another PID namespace holds the
// instance's lock, as when two containers mount one volume. The PID that Running returns then names an
// unrelated process.
func (in *Instance) CheckLocal() error {
	ownerNamespace := filelock.LabelOf(in.Path("up.lock"))
	localNamespace := pidNamespace()
	isUnknown := ownerNamespace == 0 || localNamespace == 0
	if isUnknown || ownerNamespace == localNamespace {
		return nil
	}
	return fmt.Errorf(`the node in %s is %w in another container, or outside this one: run commands there, as with "docker exec"; a second node needs a volume of its own`, in.Root, ErrRunning)
}

// pidNamespace identifies the PID namespace of this process. It is 0 without /proc.
func pidNamespace() int64 {
	var stat unix.Stat_t
	if err := unix.Stat("/proc/self/ns/pid", &stat); err != nil {
		return 0
	}
	return int64(stat.Ino)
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

// lockOwner returns the PID that the lock file names, or "unknown".
func (in *Instance) lockOwner() string {
	data, err := os.ReadFile(in.Path("up.lock"))
	if err != nil || len(data) == 0 {
		return "unknown"
	}
	return strings.TrimSpace(string(data))
}
