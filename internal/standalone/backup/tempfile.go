package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
)

const (
	// tempPrefix starts the names of temporary files, which are locked while they are in use.
	tempPrefix = ".tmp-holdfast-backup-"
	// tempLockDelay is ample time for a process to lock the file that it has just created.
	tempLockDelay = time.Minute
	// nodeReserve is the space that backups leave free on the node's own filesystem, where the
	// store rejects new objects below 64 MiB.
	nodeReserve = 128 << 20
)

// A tempFile is a temporary file of mode 0600. If its process is killed, the next one that creates
// a tempFile in the same directory removes it.
type tempFile struct {
	*os.File
	reserve uint64 // bytes that writes leave free on the filesystem
}

func newTempFile(dir string, reserve uint64) (*tempFile, error) {
	removeAbandoned(dir)
	f, err := os.CreateTemp(dir, tempPrefix+"*")
	if err != nil {
		return nil, err
	}
	// A shared lock admits the readers of a database, which take one too. Some network filesystems
	// have no locks; removeAbandoned then cannot take one either.
	_ = unix.Flock(int(f.Fd()), unix.LOCK_SH)
	return &tempFile{f, reserve}, nil
}

// removeAbandoned removes the temporary files in dir that no process uses, as far as it can.
func removeAbandoned(dir string) {
	entries, _ := os.ReadDir(dir) // the caller's next step reports an unusable directory
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), tempPrefix) || !e.Type().IsRegular() {
			continue
		}
		if info, err := e.Info(); err != nil || time.Since(info.ModTime()).Abs() < tempLockDelay {
			continue
		}
		f, err := os.OpenFile(filepath.Join(dir, e.Name()), os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if lock, err := filelock.Take(f); err == nil {
			_ = errors.Join(os.Remove(f.Name()), lock.Close())
		}
	}
}

// writer returns the writer that honours the reserve.
func (t *tempFile) writer() io.Writer { return reserveWriter{t.File, t.reserve} }

func (t *tempFile) remove() error { return errors.Join(t.Close(), os.Remove(t.Name())) }

// A reserveWriter does not embed the file, whose ReadFrom would bypass Write.
type reserveWriter struct {
	file    *os.File
	reserve uint64
}

func (w reserveWriter) Write(p []byte) (int, error) {
	var disk unix.Statfs_t
	if w.reserve > 0 && unix.Fstatfs(int(w.file.Fd()), &disk) == nil && disk.Blocks > 0 {
		if disk.Bfree*uint64(disk.Bsize) < w.reserve+uint64(len(p)) {
			return 0, fmt.Errorf("%s: %w (the last %d MiB are left to the node)", filepath.Dir(w.file.Name()), unix.ENOSPC, w.reserve>>20)
		}
	}
	return w.file.Write(p)
}

// writeAtomically creates or replaces the file at path with what write writes, and leaves reserve
// bytes free.
func writeAtomically(path string, reserve uint64, write func(io.Writer) error) error {
	temp, err := newTempFile(filepath.Dir(path), reserve)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err = write(temp.writer()); err == nil {
		err = temp.Sync()
	}
	if err == nil {
		err = os.Rename(temp.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), temp.remove())
	}
	return errors.Join(temp.Close(), syncDir(filepath.Dir(path)))
}

// reserveFor returns the reserve for a file in dir: nodeReserve if dir is on the filesystem of root.
func reserveFor(dir, root string) uint64 {
	var a, b unix.Stat_t
	if unix.Stat(dir, &a) == nil && unix.Stat(root, &b) == nil && a.Dev == b.Dev {
		return nodeReserve
	}
	return 0
}
