package cleaner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
)

// RemoveContents deletes everything in an open directory. It follows no link, and stops at a mount
// point with an error that matches [diskprobe.ErrUnsafe].
//
// Unlike os.RemoveAll it handles what a tenant can leave in the way: trees deeper than the limit on
// open files, immutable and append-only files, read-only btrfs snapshots. It needs no free space.
// It does not sync.
func RemoveContents(ctx context.Context, dir *os.File) error {
	return removeContents(ctx, dir, func(int64) {})
}

func removeContents(ctx context.Context, dir *os.File, progress func(removed int64)) error {
	mount, err := mounttree.MountID(dir)
	if err != nil {
		return err
	}
	r := &remover{mount: mount}
	defer func() {
		for _, l := range r.path {
			l.dir.Close()
		}
	}()
	if err := r.descend(dir, "."); err != nil {
		return err
	}
	for len(r.path) > 0 {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		progress(r.removed)
		if err := r.step(); err != nil {
			return err
		}
	}
	return nil
}

// openLevels is the number of directories that a remover keeps open. It returns to higher ones
// through "..".
const openLevels = 32

// A remover deletes a tree depth first.
type remover struct {
	mount   uint64
	path    []*level // from the top to the directory that is being emptied
	removed int64
}

type level struct {
	dir     *os.File // nil while more than openLevels up
	inode   inode
	name    string   // within the parent directory
	pending []string // read, and not yet removed
	changed bool     // since the listing started, which may cause it to skip names
}

type inode struct{ device, number uint64 }

// step removes one name, or reads more names, or moves one level.
func (r *remover) step() error {
	l := r.path[len(r.path)-1]
	if len(l.pending) > 0 {
		name := l.pending[0]
		l.pending, l.changed = l.pending[1:], true
		err := r.unlink(l.dir, name, 0)
		if errors.Is(err, unix.EISDIR) {
			return r.descend(l.dir, name)
		}
		return err
	}
	var err error
	if l.pending, err = l.dir.Readdirnames(256); !errors.Is(err, io.EOF) {
		return err
	}
	if l.changed {
		l.changed = false
		_, err := l.dir.Seek(0, io.SeekStart)
		return err
	}
	return r.ascend()
}

func (r *remover) descend(parent *os.File, name string) error {
	dir, node, err := r.open(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	r.path = append(r.path, &level{dir: dir, inode: node, name: name})
	if i := len(r.path) - 1 - openLevels; i >= 0 {
		r.path[i].dir.Close()
		r.path[i].dir = nil
	}
	return nil
}

// ascend leaves the current directory, which is empty, and removes it unless it is the top.
func (r *remover) ascend() error {
	l := r.path[len(r.path)-1]
	defer l.dir.Close()
	if r.path = r.path[:len(r.path)-1]; len(r.path) == 0 {
		unprotect(l.dir)
		return nil
	}
	parent := r.path[len(r.path)-1]
	if parent.dir == nil {
		dir, node, err := r.open(l.dir, "..", unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		if parent.dir = dir; node != parent.inode {
			return fmt.Errorf("%w: directory %q was moved while it was being removed", diskprobe.ErrUnsafe, l.name)
		}
	}
	return r.unlink(parent.dir, l.name, unix.AT_REMOVEDIR)
}

// open opens a name in dir, unless it is a link or on another mount.
func (r *remover) open(dir *os.File, name string, flags int) (*os.File, inode, error) {
	fd, err := unix.Openat(int(dir.Fd()), name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, inode{}, fmt.Errorf("open %q: %w", name, err)
	}
	file := os.NewFile(uintptr(fd), name)
	mount, err := mounttree.MountID(file)
	if err == nil && mount != r.mount {
		err = mountedOn(name)
	}
	var stat unix.Stat_t
	if err == nil {
		err = unix.Fstat(fd, &stat)
	}
	if err != nil {
		return nil, inode{}, errors.Join(err, file.Close())
	}
	return file, inode{stat.Dev, stat.Ino}, nil
}

func mountedOn(name string) error {
	return fmt.Errorf("%w: something is mounted on %q inside it", diskprobe.ErrUnsafe, name)
}

func (r *remover) unlink(dir *os.File, name string, flags int) error {
	err := unix.Unlinkat(int(dir.Fd()), name, flags)
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EROFS) {
		if len(r.path) > 1 { // a read-only root is the operator's choice
			makeSubvolumeWritable(dir)
		}
		unprotect(dir)
		r.unprotectAt(dir, name)
		err = unix.Unlinkat(int(dir.Fd()), name, flags)
	}
	switch {
	case err == nil || errors.Is(err, unix.ENOENT):
		r.removed++
		return nil
	case errors.Is(err, unix.EBUSY):
		return mountedOn(name)
	}
	return fmt.Errorf("remove %q: %w", name, err)
}

// unprotectAt is unprotect for a name in dir. It opens no device and no FIFO.
func (r *remover) unprotectAt(dir *os.File, name string) {
	var stat unix.Stat_t
	err := unix.Fstatat(int(dir.Fd()), name, &stat, unix.AT_SYMLINK_NOFOLLOW)
	if fileType := stat.Mode & unix.S_IFMT; err != nil || fileType != unix.S_IFREG && fileType != unix.S_IFDIR {
		return
	}
	if file, _, err := r.open(dir, name, unix.O_NONBLOCK); err == nil {
		unprotect(file)
		file.Close()
	}
}

// unprotect clears the immutable and append-only flags; see ioctl_iflags(2). If that
// fails, so does the removal that follows, with the more useful error.
func unprotect(file *os.File) {
	const protected = 0x10 | 0x20 // FS_IMMUTABLE_FL, FS_APPEND_FL
	if flags, err := unix.IoctlGetUint32(int(file.Fd()), unix.FS_IOC_GETFLAGS); err == nil && flags&protected != 0 {
		_ = unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, int(flags&^protected))
	}
}

// makeSubvolumeWritable does nothing to a directory that is no btrfs subvolume.
func makeSubvolumeWritable(dir *os.File) {
	const setFlags = 0x4008941a // BTRFS_IOC_SUBVOL_SETFLAGS
	var none uint64
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, dir.Fd(), setFlags, uintptr(unsafe.Pointer(&none)))
}
