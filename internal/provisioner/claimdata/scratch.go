package claimdata

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/linux/qgroup"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// scratchPrefix starts the name of a scratch directory.
const scratchPrefix = ".backup-"

// A scratch is a directory in a pool for the temporary copy of a volume, or for its new data. The
// agent removes it if this process is killed. Its lock protects it from the Sweep of an agent that
// starts meanwhile.
type scratch struct {
	lock filelock.Lock
	// done notifies the agent that it need not remove the directory; see Agent.Scratch.
	done func()
}

func (s *Session) newScratch(ctx context.Context, pool dirpool.Pool) (*scratch, error) {
	dir := filepath.Join(string(pool), scratchPrefix+rand.Text())
	done := func() {}
	if s.agent != nil {
		var err error
		done, err = s.agent.Scratch(ctx, dir)
		if err != nil {
			return nil, err
		}
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		done()
		return nil, err
	}

	lock, err := lockDir(dir)
	if err != nil {
		done()
		return nil, errors.Join(err, os.Remove(dir))
	}
	return &scratch{lock: lock, done: done}, nil
}

func lockDir(dir string) (filelock.Lock, error) {
	f, err := os.Open(dir)
	if err != nil {
		return filelock.Lock{}, err
	}
	return filelock.Take(f)
}

// data returns the path of the copy.
func (s *scratch) data() string { return filepath.Join(s.lock.Name(), "data") }

// volume returns the path of the new volume.
func (s *scratch) volume() string { return scratchVolume(s.lock.Name()) }

func scratchVolume(dir string) string { return filepath.Join(dir, "volume") }

func (s *scratch) remove() error {
	defer s.done()
	err := RemoveScratch(s.lock.Name())
	return errors.Join(err, s.lock.Close())
}

// RemoveScratch removes a directory that a Session has passed to Agent.Scratch.
func RemoveScratch(dir string) error {
	if !strings.HasPrefix(filepath.Base(dir), scratchPrefix) {
		return fmt.Errorf("%s is not a scratch directory", dir)
	}
	if err := dirpool.Unbuild(scratchVolume(dir)); err != nil {
		return err
	}
	return filetree.Remove(dir)
}

// snapshot creates the copy as a snapshot of the btrfs subvolume at path.
func (s *scratch) snapshot(path string) error { return qgroup.Snapshot(path, s.data()) }

// canClone reports whether files in dir can be reflinked into s.
func (s *scratch) canClone(dir string) bool { return canReflink(dir, s.lock.Name()) }

// canReflink reports whether files in the directory from can be reflinked into the directory to.
func canReflink(from, to string) bool {
	var files [3]*os.File // from, and two files without names in to
	for i := range files {
		path, flags := to, os.O_RDWR|unix.O_TMPFILE
		if i == 0 {
			path, flags = from, os.O_RDONLY
		}
		f, err := os.OpenFile(path, flags, 0o600)
		if err != nil {
			return false
		}
		defer f.Close()
		files[i] = f
	}

	source, errSource := mounttree.MountID(files[0])
	target, errTarget := mounttree.MountID(files[1])
	isOneMount := errSource == nil && errTarget == nil && source == target
	return isOneMount && unix.IoctlFileClone(int(files[1].Fd()), int(files[2].Fd())) == nil
}

// flush writes the dirty pages of the whole filesystem to its disk.
func (s *scratch) flush() error {
	err := unix.Syncfs(int(s.lock.Fd()))
	return os.NewSyscallError("syncfs", err)
}

// Sweep completes the swaps that a crash has interrupted in the node's pools, and removes the scratch
// directories that no process uses.
func (g *Gate) Sweep() error {
	var errs []error
	for _, pool := range g.pools() {
		if g.cfg.Owner.Check(pool) == nil { // the provisioner reports a pool that is held
			errs = append(errs, sweep(pool))
		}
	}
	return errors.Join(errs...)
}

// sweep does the work of Sweep in one pool. A swap that has begun no longer needs its scratch
// directory, so those directories are removed even if a swap cannot be completed.
func sweep(pool dirpool.Pool) error {
	errSwaps := pool.FinishSwaps()
	errScratch := sweepScratch(string(pool))
	return errors.Join(errSwaps, errScratch)
}

// sweepScratch removes the scratch directories in dir that no process uses.
func sweepScratch(dir string) error {
	var errs []error
	entries, _ := os.ReadDir(dir) // the provisioner reports an unreadable pool
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), scratchPrefix) {
			continue
		}
		lock, err := lockDir(filepath.Join(dir, e.Name()))
		switch {
		case errors.Is(err, filelock.ErrLocked), errors.Is(err, fs.ErrNotExist):
			// A running command uses the directory, or has just removed it.
		case err != nil:
			errs = append(errs, err)
		default:
			errs = append(errs, RemoveScratch(lock.Name()))
			errs = append(errs, lock.Close())
		}
	}
	return errors.Join(errs...)
}
