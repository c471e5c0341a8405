package filetree

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// openLevels is the number of directories that a remover has open at a time. It returns to higher
	// directories through "..".
	openLevels = 32
	// namesPerRead is the number of names that are read from a directory at a time.
	namesPerRead = 256
)

// A remover deletes a tree depth first.
type remover struct {
	mount   uint64   // the only mount in which it deletes
	levels  []*level // from the top to the directory that is being emptied
	removed int64
}

// A level is one directory on the path from the top of the tree to the directory that is being emptied.
type level struct {
	// dir is nil while the directory is more than openLevels above the deepest level.
	dir *os.File
	// inode identifies the directory when it is opened again through "..".
	inode inode
	// name is the directory's name in its parent.
	name string
	// pending lists the names that were read and are not yet removed.
	pending []string
	// changed means that a name was removed since the listing started. The listing may then have skipped
	// names, so it is repeated.
	changed bool
}

type inode struct{ device, number uint64 }

// newRemover returns a remover for the mount that contains dir.
func newRemover(dir *os.File) (*remover, error) {
	mount, err := MountID(dir)
	if err != nil {
		return nil, err
	}
	return &remover{mount: mount}, nil
}

func (r *remover) close() {
	for _, l := range r.levels {
		if l.dir != nil {
			l.dir.Close()
		}
	}
}

// step removes one name, or reads more names, or moves one level.
func (r *remover) step() error {
	l := r.levels[len(r.levels)-1]
	if len(l.pending) > 0 {
		name := l.pending[0]
		l.pending = l.pending[1:]
		l.changed = true
		return r.remove(l.dir, name)
	}

	names, err := l.dir.Readdirnames(namesPerRead)
	switch {
	case errors.Is(err, unix.ENOENT): // Another process has removed the directory.
		return r.ascend()
	case !errors.Is(err, io.EOF): // There are more names, or the read has failed.
		l.pending = names
		return err
	case l.changed:
		l.changed = false
		_, err := l.dir.Seek(0, io.SeekStart)
		return err
	default:
		return r.ascend()
	}
}

// remove deletes a file or an empty directory, and descends into any other directory.
func (r *remover) remove(dir *os.File, name string) error {
	err := r.unlink(dir, name, 0)
	if !errors.Is(err, unix.EISDIR) && !errors.Is(err, unix.EACCES) {
		return err
	}
	// Try to remove it as an empty directory. That also detects a mount point without opening it. Opening
	// the mount point of a dead file server would block.
	errDir := r.unlink(dir, name, unix.AT_REMOVEDIR)
	if errDir == nil || errors.Is(errDir, ErrMounted) {
		return errDir
	}
	if errors.Is(err, unix.EACCES) {
		return err
	}

	err = r.descend(dir, name)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

func (r *remover) descend(parent *os.File, name string) error {
	dir, node, err := r.open(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	r.levels = append(r.levels, &level{dir: dir, inode: node, name: name})
	if i := len(r.levels) - 1 - openLevels; i >= 0 && r.levels[i].dir != nil {
		r.levels[i].dir.Close()
		r.levels[i].dir = nil
	}
	return nil
}

// ascend leaves the current directory, which is empty, and removes it unless it is the top.
func (r *remover) ascend() error {
	l := r.levels[len(r.levels)-1]
	defer l.dir.Close()
	r.levels = r.levels[:len(r.levels)-1]
	if len(r.levels) == 0 {
		return nil
	}

	parent := r.levels[len(r.levels)-1]
	if parent.dir == nil {
		dir, node, err := r.open(l.dir, "..", unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		parent.dir = dir
		if node != parent.inode {
			return fmt.Errorf("directory %q was moved while it was being removed", r.describe(l.name))
		}
	}
	return r.unlink(parent.dir, l.name, unix.AT_REMOVEDIR)
}

// open opens a name in dir, unless it is a link or on another mount.
func (r *remover) open(dir *os.File, name string, flags int) (*os.File, inode, error) {
	fd, err := ignoringEINTR(func() (int, error) {
		return unix.Openat(int(dir.Fd()), name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	})
	if err != nil {
		return nil, inode{}, fmt.Errorf("open %q: %w", r.describe(name), err)
	}
	file := os.NewFile(uintptr(fd), name)
	node, err := r.identify(file)
	if err != nil {
		file.Close()
		return nil, inode{}, fmt.Errorf("%q: %w", r.describe(name), err)
	}
	return file, node, nil
}

// identify returns the inode of a file, or ErrMounted if the file is on another mount.
func (r *remover) identify(file *os.File) (inode, error) {
	mount, err := MountID(file)
	if err != nil {
		return inode{}, err
	}
	if mount != r.mount {
		return inode{}, ErrMounted
	}
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil {
		return inode{}, err
	}
	return inode{stat.Dev, stat.Ino}, nil
}

// unlink deletes one name in dir, which is the current level or the parent of the tree.
func (r *remover) unlink(dir *os.File, name string, flags int) error {
	attempt := func() (int, error) { return 0, unix.Unlinkat(int(dir.Fd()), name, flags) }
	_, err := ignoringEINTR(attempt)
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EROFS) {
		r.liftProtection(dir, name)
		_, err = ignoringEINTR(attempt)
	}
	if err == nil || errors.Is(err, unix.ENOENT) {
		r.removed++
		return nil
	}
	if errors.Is(err, unix.EBUSY) {
		err = ErrMounted
	}
	return fmt.Errorf("%q: %w", r.describe(name), err)
}

// liftProtection removes what prevents the deletion of a name in dir.
func (r *remover) liftProtection(dir *os.File, name string) {
	// Without levels, dir is the parent of the tree, which the remover must not change. With one level,
	// dir is the top of the tree, where a read-only subvolume is the operator's choice.
	if len(r.levels) > 1 {
		makeSubvolumeWritable(dir)
	}
	if len(r.levels) > 0 {
		Unprotect(dir)
	}

	var stat unix.Stat_t
	if err := unix.Fstatat(int(dir.Fd()), name, &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return
	}
	// Opening a device or a FIFO could have side effects.
	if fileType := stat.Mode & unix.S_IFMT; fileType != unix.S_IFREG && fileType != unix.S_IFDIR {
		return
	}
	if file, _, err := r.open(dir, name, unix.O_NONBLOCK); err == nil {
		Unprotect(file)
		file.Close()
	}
}

// describe returns the path of a name in the current level, for messages. It omits the beginning
// of a very deep path.
func (r *remover) describe(name string) string {
	const maxLevels = 16
	var elements []string
	shown := r.levels
	if len(shown) > maxLevels {
		elements = append(elements, "...")
		shown = shown[len(shown)-maxLevels:]
	}
	for _, l := range shown {
		elements = append(elements, l.name)
	}
	return path.Join(append(elements, name)...)
}

// ignoringEINTR repeats a system call that a signal has interrupted, as happens on FUSE and CIFS.
func ignoringEINTR(call func() (int, error)) (int, error) {
	for {
		result, err := call()
		if !errors.Is(err, unix.EINTR) {
			return result, err
		}
	}
}

// Unprotect clears the immutable and append-only flags of a file; see ioctl_iflags(2). It ignores a
// failure, because the caller's next change then fails too, with a more useful error.
func Unprotect(file *os.File) {
	const protected = 0x10 | 0x20 // FS_IMMUTABLE_FL, FS_APPEND_FL
	flags, err := unix.IoctlGetUint32(int(file.Fd()), unix.FS_IOC_GETFLAGS)
	if err == nil && flags&protected != 0 {
		_ = unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, int(flags&^protected))
	}
}

// makeSubvolumeWritable clears the read-only flag of a btrfs subvolume. It does nothing to any
// other directory.
func makeSubvolumeWritable(dir *os.File) {
	const setFlags = 0x4008941a // BTRFS_IOC_SUBVOL_SETFLAGS
	var none uint64
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, dir.Fd(), setFlags, uintptr(unsafe.Pointer(&none)))
}
