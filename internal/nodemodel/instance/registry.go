package instance

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// DefaultRegistry is the host's registry of instances.
const DefaultRegistry Registry = "/var/lib/holdfast-instances"

// A Registry is a directory through which a host's instances, running or not, find each other. It
// holds one symlink per instance, from its ID to its root directory. All other state is in the root
// directory, so the only stale entry possible is a dangling link.
//
// If the registry is not writable, instances see only each other's routes, which exist for those
// that have run since boot.
type Registry string

// Lock excludes other processes until unlock is called or this process exits. It blocks while
// another process holds the lock, which is brief.
func (r Registry) Lock() (unlock func() error, err error) {
	for {
		dir, err := r.lock()
		if err != nil {
			return noLockIfUnwritable(err)
		}

		// The removal of the last instance removes the directory, possibly while this process waited for it.
		locked, errLocked := dir.Stat()
		current, errCurrent := os.Stat(string(r))
		isStillInPlace := errLocked == nil && errCurrent == nil && os.SameFile(locked, current)
		if isStillInPlace {
			return dir.Close, nil
		}
		if err := dir.Close(); err != nil {
			return nil, err
		}
	}
}

func (r Registry) lock() (*os.File, error) {
	if err := os.MkdirAll(string(r), 0o755); err != nil {
		return nil, err
	}
	dir, err := os.Open(string(r))
	if err != nil {
		return nil, err
	}

	err = unix.Flock(int(dir.Fd()), unix.LOCK_EX)
	for errors.Is(err, unix.EINTR) {
		err = unix.Flock(int(dir.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", r, err), dir.Close())
	}
	return dir, nil
}

// noLockIfUnwritable turns a failure to lock an unwritable registry into a no-op lock.
func noLockIfUnwritable(err error) (func() error, error) {
	if unwritable(err) {
		return func() error { return nil }, nil
	}
	return nil, fmt.Errorf("instance registry: %w", err)
}

func unwritable(err error) bool {
	return errors.Is(err, unix.EROFS) || errors.Is(err, fs.ErrPermission)
}

// Add registers in. It is idempotent. The caller must hold the lock.
func (r Registry) Add(in *Instance) error {
	link := filepath.Join(string(r), in.ID)
	if old, err := os.Readlink(link); err == nil && old == in.Root {
		return nil
	}

	// An existing link is replaced, because the root directory may have moved.
	err := os.Remove(link)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = os.Symlink(in.Root, link)
	}
	if err != nil && !unwritable(err) && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("register the instance: %w", err)
	}
	return nil
}

// Remove unregisters in, and removes the directory if it is then empty. It acquires the lock
// itself.
func (r Registry) Remove(in *Instance) (err error) {
	unlock, err := r.Lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	err = os.Remove(filepath.Join(string(r), in.ID))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !unwritable(err) {
		return fmt.Errorf("remove the instance from the registry: %w", err)
	}
	_ = unix.Rmdir(string(r)) // This fails, as it should, if other instances remain.
	return nil
}

// Resolve returns the absolute path of a root directory. If symlinks give the directory several paths, it
// returns the registered path, which is part of containerd's command line and of the paths of volumes.
func (r Registry) Resolve(root string) (string, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	resolved, _ := filepath.EvalSymlinks(root) // empty if it does not exist yet
	entries, _ := os.ReadDir(string(r))        // the registry is optional
	for _, e := range entries {
		registered, _ := os.Readlink(filepath.Join(string(r), e.Name()))
		if other, err := filepath.EvalSymlinks(registered); err == nil && other == resolved {
			return registered, nil
		}
	}
	return root, nil
}

// Others returns the registered instances, except for the instance in root. It skips instances that cannot
// be read, for example on an unmounted disk.
func (r Registry) Others(root string) ([]*Instance, error) {
	entries, err := os.ReadDir(string(r))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("instance registry: %w", err)
	}
	var others []*Instance
	for _, e := range entries {
		target, err := os.Readlink(filepath.Join(string(r), e.Name()))
		if err != nil || target == root {
			continue
		}
		if in, err := Open(target); err == nil && in.ID == e.Name() {
			others = append(others, in)
		}
	}
	return others, nil
}
