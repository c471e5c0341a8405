// Package treetar copies directory trees exactly: to and from tar streams, and to other directories.
// Owners, modes, modification times, extended attributes (and so ACLs and capabilities), hard links,
// holes, devices and FIFOs survive. Sockets and the content of other mounts do not.
//
// A tree belongs to a pod, and the caller is root, so no link in a tree or a stream is ever
// followed out of it, no device in it is opened, and no name in it has a meaning by itself. Memory grows with
// the hard links of a tree, not with its size. Its depth is limited; see [ErrTooDeep].
//
// Three types serve an incremental archiver such as restic, so that only changed files are copied while
// the tree's writers are frozen. An [Inventory] lists the files of a tree. A [Capture] is the tree as of
// one instant. A [View] presents a capture to the archiver as a filesystem.
//
// The streams are PAX archives that GNU tar reads and writes. archive/tar alone cannot write holes.
//
// A read of a View returns the bytes of the capture, from a copy or an unchanged original, or fails. So a
// backup has each file as of the freeze, whichever files the archiver skips.
//
// No type is safe for concurrent use.
package treetar

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// dirBatch is the number of names that are read from a directory at a time.
const dirBatch = 1024

// A node names a file by its open parent directory.
type node struct {
	parent *os.File
	name   string
}

func (n node) dirFD() int { return int(n.parent.Fd()) }

// procPath returns a path for the system calls that take no directory descriptor.
func (n node) procPath() string { return "/proc/self/fd/" + strconv.Itoa(n.dirFD()) + "/" + n.name }

func (n node) open(flags int) (*os.File, error) {
	fd, err := unix.Openat(n.dirFD(), n.name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, os.NewSyscallError("open", err)
	}
	return os.NewFile(uintptr(fd), n.name), nil
}

// An entry is a file that walk has found.
type entry struct {
	node
	path string // relative to the top of the tree, which is "."
	stat unix.Statx_t
}

func newEntry(n node, path string) (*entry, error) {
	e := &entry{node: n, path: path}
	err := unix.Statx(n.dirFD(), n.name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, unix.STATX_BASIC_STATS|unix.STATX_MNT_ID, &e.stat)
	return e, os.NewSyscallError("statx", err)
}

func (e *entry) kind() uint16 { return e.stat.Mode & unix.S_IFMT }

// An inode identifies a file that has several names.
type inode struct{ device, number uint64 }

func (e *entry) inode() inode {
	return inode{unix.Mkdev(e.stat.Dev_major, e.stat.Dev_minor), e.stat.Ino}
}

// A Tree is a directory with its content, except for other mounts and the paths in Foreign and Internal.
type Tree struct {
	Dir string
	// Foreign lists paths, relative to Dir, whose content is not part of the tree. Like a mount point,
	// a foreign directory is read as an empty one, a foreign file is not read at all, and neither is
	// changed when the content of the tree is replaced.
	Foreign []string
	// Internal lists the paths of stages and trashes. They are like foreign files, even if they are directories.
	Internal []string
	// Only, if not empty, restricts the tree to some files and directories, given as clean paths below Dir. Their
	// parents are read without their other entries, and keep their attributes when the content of the tree is replaced.
	Only []string
}

// A walker visits a tree, each directory directly before its content.
type walker struct {
	visit func(*entry) error
	// visitMount, if not nil, is called with the path of each mount point inside the tree.
	visitMount func(path string)
	// skipTooDeep, if not nil, is called for each file that exceeds the limits, and the walk continues without it.
	skipTooDeep func(error)
	// inUse tolerates files that vanish. Without it, a vanished file is an error, because the copy of a
	// tree that is being deleted must not look complete.
	inUse bool

	// walk sets these fields from the tree.
	topMountID uint64
	tree       Tree
}

func (w walker) walk(ctx context.Context, tree Tree) error {
	top, err := os.OpenFile(tree.Dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer top.Close()
	e, err := newEntry(node{top, "."}, ".")
	if err != nil {
		return fmt.Errorf("%s: %w", tree.Dir, err)
	}
	w.topMountID = e.stat.Mnt_id
	w.tree = tree
	return w.walkEntry(ctx, e)
}

func (w walker) walkEntry(ctx context.Context, e *entry) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if e.kind() == unix.S_IFSOCK || slices.Contains(w.tree.Internal, e.path) {
		return nil
	}

	isDir := e.kind() == unix.S_IFDIR
	only := part(w.tree.Only)
	if !isDir && !only.covers(e.path) {
		return nil
	}
	isMount := e.stat.Mnt_id != w.topMountID
	if isMount && w.visitMount != nil {
		w.visitMount(e.path)
	}
	isForeign := isMount || slices.Contains(w.tree.Foreign, e.path)
	if isForeign && !isDir {
		return nil
	}
	if err := w.visit(e); err != nil {
		return w.fail(e.path, err)
	}

	if isForeign || !isDir {
		return nil
	}
	dir, err := e.open(unix.O_RDONLY | unix.O_DIRECTORY)
	if err != nil {
		return w.fail(e.path, err)
	}
	defer dir.Close()

	if !only.covers(e.path) {
		return w.walkPresent(ctx, e, dir, only.namesIn(e.path))
	}
	for {
		names, err := dir.Readdirnames(dirBatch)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return w.fail(e.path, err)
		}
		for _, name := range names {
			if err := w.walkChild(ctx, e, node{dir, name}); err != nil {
				return err
			}
		}
	}
}

// walkPresent walks those of some names that a directory has.
func (w walker) walkPresent(ctx context.Context, parent *entry, dir *os.File, names []string) error {
	for _, name := range names {
		n := node{dir, name}
		if _, err := newEntry(n, name); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := w.walkChild(ctx, parent, n); err != nil {
			return err
		}
	}
	return nil
}

func (w walker) walkChild(ctx context.Context, parent *entry, n node) error {
	e, err := newEntry(n, path.Join(parent.path, n.name))
	if err != nil {
		return w.fail(e.path, err)
	}
	switch err := e.checkLimits(); {
	case err == nil:
		return w.walkEntry(ctx, e)
	case w.skipTooDeep != nil:
		w.skipTooDeep(err)
		return nil
	default:
		return err
	}
}

// fail adds the path to an error, unless the error is tolerated.
func (w walker) fail(path string, err error) error {
	if err == nil {
		return nil
	}
	hasVanished := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR)
	if w.inUse && hasVanished {
		return nil
	}
	return fmt.Errorf("%s: %w", path, err)
}

// header returns the metadata of a file, named by its path.
func (e *entry) header() (*tar.Header, error) {
	h := &tar.Header{
		Format:  tar.FormatPAX,
		Name:    e.path,
		Mode:    int64(e.stat.Mode &^ unix.S_IFMT),
		Uid:     int(e.stat.Uid),
		Gid:     int(e.stat.Gid),
		ModTime: time.Unix(e.stat.Mtime.Sec, int64(e.stat.Mtime.Nsec)),
	}
	var err error
	switch e.kind() {
	case unix.S_IFREG:
		h.Typeflag = tar.TypeReg
		h.Size = int64(e.stat.Size)
	case unix.S_IFDIR:
		h.Typeflag = tar.TypeDir
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
		h.Linkname, err = os.Readlink(e.procPath())
	case unix.S_IFIFO:
		h.Typeflag = tar.TypeFifo
	case unix.S_IFCHR:
		h.Typeflag = tar.TypeChar
		h.Devmajor = int64(e.stat.Rdev_major)
		h.Devminor = int64(e.stat.Rdev_minor)
	case unix.S_IFBLK:
		h.Typeflag = tar.TypeBlock
		h.Devmajor = int64(e.stat.Rdev_major)
		h.Devminor = int64(e.stat.Rdev_minor)
	}
	if err != nil {
		return nil, err
	}
	h.PAXRecords, err = readXattrs(e.procPath())
	return h, err
}

// hardLinks stores the first name of each file whose other names have not all been seen.
type hardLinks map[inode]*firstName

type firstName struct {
	path   string
	unseen uint32 // the number of names that the walk has not reached yet
}

// add counts a name of a file. It returns the file's first name, unless this is the first.
func (l hardLinks) add(e *entry) (firstPath string) {
	if e.kind() == unix.S_IFDIR || e.stat.Nlink < 2 {
		return ""
	}
	first := l[e.inode()]
	if first == nil {
		l[e.inode()] = &firstName{e.path, e.stat.Nlink - 1}
		return ""
	}

	first.unseen--
	if first.unseen == 0 {
		delete(l, e.inode())
	}
	return first.path
}

// header is like entry.header, but describes every name of a file after the first as a hard link.
func (l hardLinks) header(e *entry) (*tar.Header, error) {
	h, err := e.header()
	if err != nil {
		return nil, err
	}
	if first := l.add(e); first != "" {
		h.Typeflag = tar.TypeLink
		h.Linkname = first
		h.Size = 0
		h.PAXRecords = nil
	}
	return h, nil
}
