package claimdata

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/linux/qgroup"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/hold"
)

// A scratch is a directory in a pool for the temporary copy of a volume. The agent removes it if this
// process is killed. Its lock protects it from the Sweep of an agent that starts meanwhile.
type scratch struct {
	lock filelock.Lock
	done func()
}

func (n *Node) newScratch(ctx context.Context, v *Volume) (*scratch, error) {
	pool, err := n.poolOf(v)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(string(pool), hold.ScratchPrefix+rand.Text())
	done, err := hold.Scratch(ctx, n.Instance, dir)
	if err != nil {
		return nil, err
	}
	s := &scratch{done: done}
	if err = os.Mkdir(dir, 0o700); err == nil {
		s.lock, err = lockDir(dir)
	}
	if err != nil {
		done()
		return nil, err
	}
	return s, nil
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

func (s *scratch) remove() error {
	defer s.done()
	return errors.Join(os.RemoveAll(s.lock.Name()), s.lock.Close())
}

// snapshot makes the copy a snapshot of the btrfs subvolume at path.
func (s *scratch) snapshot(path string) error { return qgroup.Snapshot(path, s.data()) }

// canClone reports whether files in dir can be reflinked into s.
func (s *scratch) canClone(dir string) bool {
	source, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer source.Close()
	from, errFrom := mounttree.MountID(source)
	to, errTo := mounttree.MountID(s.lock.File)
	if errFrom != nil || errTo != nil || from != to {
		return false
	}
	var files [2]*os.File
	for i := range files {
		if files[i], err = os.CreateTemp(s.lock.Name(), "probe"); err != nil {
			return false
		}
		defer files[i].Close()
	}
	return unix.IoctlFileClone(int(files[0].Fd()), int(files[1].Fd())) == nil
}

func (s *scratch) flush() error { return os.NewSyscallError("syncfs", unix.Syncfs(int(s.lock.Fd()))) }

// Sweep removes the temporary copies in pools that no process uses.
func Sweep(pools []dirpool.Pool) error {
	var errs []error
	for _, pool := range pools {
		entries, _ := os.ReadDir(string(pool)) // the provisioner reports an unreadable pool
		for _, e := range entries {
			if !e.IsDir() || !strings.HasPrefix(e.Name(), hold.ScratchPrefix) {
				continue
			}
			lock, err := lockDir(filepath.Join(string(pool), e.Name()))
			if err == nil {
				err = errors.Join(os.RemoveAll(lock.Name()), lock.Close())
			}
			if !errors.Is(err, filelock.ErrHeld) && !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}
