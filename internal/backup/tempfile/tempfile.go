// Package tempfile creates the temporary files of backups. A write fails before it takes the space that the
// node's store or its trash needs.
package tempfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	// Prefix starts the names of temporary files, which are locked while they are in use.
	Prefix = ".tmp-holdfast-backup-"
	// tempLockDelay is ample time for a process to lock the file that it has just created.
	tempLockDelay = time.Minute
	// NodeReserve is the space that backups leave free on the node's own filesystem, where the
	// store rejects new objects below 64 MiB.
	NodeReserve = 128 << 20
)

// A File is a temporary file of mode 0600. If its process is killed, the next process that creates
// a File in the same directory removes it.
type File struct {
	*os.File
	reserved  Reserve
	committed bool
}

// A Reserve is the bytes that a backup leaves free on a filesystem.
type Reserve struct {
	// Node is left free for the node's store.
	Node uint64
	// Trash is the free space below which the node would erase the deleted volumes in its trash.
	Trash uint64
}

// ReserveFor returns the reserve for a file in dir, of the node in root.
func ReserveFor(dir, root string, gate *claimdata.Gate) Reserve {
	reserved := Reserve{Trash: gate.TrashReserve(dir)}
	if IsSameFilesystem(dir, root) {
		reserved.Node = NodeReserve
	}
	return reserved
}

// New creates a temporary file in dir.
func New(dir string, reserved Reserve) (*File, error) {
	removeAbandoned(dir)
	f, err := os.CreateTemp(dir, Prefix+"*")
	if err != nil {
		return nil, err
	}
	// The lock is shared, because the readers of a database lock the file too. Some network filesystems have
	// no locks. removeAbandoned cannot lock the file there either, and so leaves it alone.
	_ = unix.Flock(int(f.Fd()), unix.LOCK_SH)
	return &File{File: f, reserved: reserved}, nil
}

// removeAbandoned removes the temporary files in dir that no process uses, as far as it can.
func removeAbandoned(dir string) {
	entries, _ := os.ReadDir(dir) // the caller's next step reports an unusable directory
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), Prefix) || !e.Type().IsRegular() {
			continue
		}
		info, err := e.Info()
		if err != nil || time.Since(info.ModTime()).Abs() < tempLockDelay {
			continue
		}
		f, err := os.OpenFile(filepath.Join(dir, e.Name()), os.O_RDWR, 0)
		if err != nil {
			continue
		}
		lock, err := filelock.Take(f)
		if err != nil {
			continue // A running process uses the file.
		}
		_ = os.Remove(f.Name())
		_ = lock.Close()
	}
}

// Writer returns the writer that honours the reserve.
func (t *File) Writer() io.Writer { return reserveWriter{file: t.File, reserved: t.reserved} }

// Commit durably gives the file its final name.
func (t *File) Commit(path string) error {
	if err := atomicfile.Commit(t.File, path); err != nil {
		return err
	}
	t.committed = true
	return nil
}

// Remove closes the file, and removes it unless it was committed.
func (t *File) Remove() error {
	if t.committed {
		return t.Close()
	}
	errClose := t.Close()
	errRemove := os.Remove(t.Name())
	return errors.Join(errClose, errRemove)
}

// A reserveWriter fails rather than use the reserved space. It does not embed the file, whose ReadFrom
// would bypass Write.
type reserveWriter struct {
	file     *os.File
	reserved Reserve
}

func (w reserveWriter) Write(p []byte) (int, error) {
	if w.reserved == (Reserve{}) {
		return w.file.Write(p)
	}
	var disk unix.Statfs_t
	err := unix.Fstatfs(int(w.file.Fd()), &disk)
	if err != nil || disk.Blocks == 0 { // The filesystem does not report its size.
		return w.file.Write(p)
	}

	free := disk.Bfree * uint64(disk.Bsize)
	dir := filepath.Dir(w.file.Name())
	if w.reserved.Node > 0 && free < w.reserved.Node+uint64(len(p)) {
		return 0, fmt.Errorf("%s: %w (the last %s are left to the node)", dir, unix.ENOSPC, units.Size(w.reserved.Node))
	}
	if w.reserved.Trash > 0 && free < w.reserved.Trash+uint64(len(p)) {
		return 0, fmt.Errorf(`%s: %w (with less than %s free, the node would erase the deleted volumes that "holdfast disks" lists as trash: use another disk, or undelete or wipe them)`,
			dir, unix.ENOSPC, units.Size(w.reserved.Trash))
	}
	return w.file.Write(p)
}

// IsSameFilesystem reports whether two paths exist on one filesystem.
func IsSameFilesystem(a, b string) bool {
	var first, second unix.Stat_t
	if err := unix.Stat(a, &first); err != nil {
		return false
	}
	if err := unix.Stat(b, &second); err != nil {
		return false
	}
	return first.Dev == second.Dev
}
