package diskusage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A device identifies a filesystem.
type device struct{ major, minor uint32 }

const (
	openFlags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC | unix.O_NONBLOCK
	statFlags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT
	statMask  = unix.STATX_TYPE | unix.STATX_NLINK | unix.STATX_INO | unix.STATX_BLOCKS

	blockSize = 512 // the unit of stx_blocks on every filesystem

	// resolveFlags stop openat2 from entering a mount point, which could hang.
	resolveFlags = unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_BENEATH

	// Offsets into struct linux_dirent64.
	lengthOffset, typeOffset, nameOffset = 16, 18, 19

	bufferSize = 32 << 10
)

// openRoot opens the root of a tree and returns its own usage. The directory is nil if path is not
// a directory.
func openRoot(path string) (*directory, Usage, error) {
	fd, err := unix.Open(path, openFlags, 0)
	if err == nil {
		d := &directory{fd: fd}
		var s unix.Statx_t
		if err := statx(fd, emptyPath, unix.AT_EMPTY_PATH, &s); err != nil {
			return nil, Usage{}, errors.Join(err, unix.Close(fd))
		}
		d.device = device{s.Dev_major, s.Dev_minor}
		return d, Usage{s.Blocks * blockSize, 1}, nil
	}
	if !errors.Is(err, unix.ENOTDIR) && !errors.Is(err, unix.ELOOP) {
		return nil, Usage{}, err
	}

	var s unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, statFlags, statMask, &s); err != nil {
		return nil, Usage{}, err
	}
	return nil, Usage{s.Blocks * blockSize, 1}, nil
}

// A worker counts one directory at a time.
type worker struct {
	*walk
	buffer [bufferSize]byte
	// names has the NUL-terminated names of the current directory's subdirectories, one after another.
	// ends has the offset at which each name ends.
	names  []byte
	ends   []int
	stat   unix.Statx_t
	cursor cursor
	// deep is the worker's own stack; see [directory.isDeep].
	deep []*directory
}

func (w *walk) work() {
	if w.background {
		// If its priority cannot be restored, the thread stays locked and exits with the goroutine.
		runtime.LockOSThread()
		before := lowerPriority()
		defer func() {
			if before.restore() {
				runtime.UnlockOSThread()
			}
		}()
	}

	counter := &worker{walk: w}
	defer counter.cursor.reset()
	for d := w.next(); d != nil; d = w.next() {
		counter.process(d)
	}
}

// process counts a directory, and all below it that is deep.
func (w *worker) process(d *directory) {
	w.deep = append(w.deep[:0], d)
	for len(w.deep) > 0 && !w.aborted() {
		d := w.deep[len(w.deep)-1]
		w.deep = w.deep[:len(w.deep)-1]
		used, below, err := w.count(d)
		if err != nil && !errors.Is(err, errGone) {
			w.fail(err)
		}
		w.add(d, used, below)
		if d.isDeep() {
			w.deep = append(w.deep, below...)
		}
	}
}

// priority is the I/O and CPU priority of a thread.
type priority struct {
	disk  uintptr // class and level, encoded as for ioprio_set(2)
	nice  int
	known bool // whether both priorities could be read
}

const (
	thisThread = 1       // IOPRIO_WHO_PROCESS; ID 0 is the calling thread
	idleDisk   = 3 << 13 // IOPRIO_CLASS_IDLE
	lowNice    = 10
)

// lowerPriority lowers the calling thread's I/O and CPU priority, where permitted, and returns the
// previous values.
func lowerPriority() priority {
	disk, _, errno := unix.Syscall(unix.SYS_IOPRIO_GET, thisThread, 0, 0)
	nice, err := unix.Getpriority(unix.PRIO_PROCESS, 0)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, thisThread, 0, idleDisk)
	nice = 20 - nice // the raw system call returns 40 to 1
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, max(nice, lowNice))
	return priority{disk, nice, errno == 0 && err == nil}
}

// restore sets the calling thread's priority to p and reports whether it succeeded.
func (p priority) restore() bool {
	if !p.known || unix.Setpriority(unix.PRIO_PROCESS, 0, p.nice) != nil {
		return false
	}
	_, _, errno := unix.Syscall(unix.SYS_IOPRIO_SET, thisThread, 0, p.disk)
	return errno == 0
}

// count opens a directory, unless it is the root, and sums the usage of the files directly in it.
// It returns the subdirectories, which are not yet counted.
func (w *worker) count(d *directory) (used Usage, below []*directory, err error) {
	if d.parent != nil {
		used, err = w.enter(d)
		if err != nil {
			return Usage{}, nil, err
		}
	}

	w.names = w.names[:0]
	w.ends = w.ends[:0]
	for {
		n, err := unix.ReadDirent(d.fd, w.buffer[:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if errors.Is(err, unix.ENOENT) {
			break // removed concurrently
		}
		if err != nil {
			return used, nil, &fs.PathError{Op: "read", Path: d.path(), Err: err}
		}
		if n <= 0 {
			break
		}
		if err := w.entries(d, w.buffer[:n], &used); err != nil {
			return used, nil, err
		}
		if w.aborted() {
			return used, nil, nil
		}
	}
	return used, w.subdirs(d), nil
}

// entries counts the files in one getdents64 buffer and collects the names of subdirectories.
func (w *worker) entries(d *directory, data []byte, used *Usage) error {
	for len(data) > nameOffset {
		length := int(binary.NativeEndian.Uint16(data[lengthOffset:]))
		if length <= nameOffset || length > len(data) {
			return &fs.PathError{Op: "read", Path: d.path(), Err: unix.EBADMSG}
		}
		kind := data[typeOffset]
		name := data[nameOffset:length]
		data = data[length:]
		name = name[:bytes.IndexByte(name, 0)+1]
		if len(name) == 0 || isDots(name) {
			continue
		}
		if kind != unix.DT_DIR {
			switch err := statx(d.fd, &name[0], 0, &w.stat); {
			case errors.Is(err, unix.ENOENT):
				continue
			case err != nil:
				return &fs.PathError{Op: "stat", Path: d.path() + "/" + string(name[:len(name)-1]), Err: err}
			}
			if w.stat.Mode&unix.S_IFMT != unix.S_IFDIR {
				w.file(used)
				continue
			}
		}
		w.names = append(w.names, name...)
		w.ends = append(w.ends, len(w.names))
	}
	return nil
}

// file counts the file that w.stat describes.
func (w *worker) file(used *Usage) {
	s := &w.stat
	if (device{s.Dev_major, s.Dev_minor}) != w.device {
		return
	}
	if s.Nlink > 1 && w.seen(s.Ino) {
		return
	}
	used.Bytes += s.Blocks * blockSize
	used.Inodes++
}

// subdirs returns a directory for each collected name.
func (w *worker) subdirs(parent *directory) []*directory {
	if len(w.ends) == 0 {
		return nil
	}
	// Allocate them together: they have similar lifetimes.
	names := string(w.names)
	all := make([]directory, len(w.ends))
	start := 0
	below := make([]*directory, len(w.ends))
	for i, end := range w.ends {
		all[i] = directory{parent: parent, name: names[start:end], depth: parent.depth + 1, fd: -1}
		below[i] = &all[i]
		start = end
	}
	return below
}

// enter opens a directory and returns the usage of the directory itself.
func (w *worker) enter(d *directory) (Usage, error) {
	fd, err := w.openBelow(d)
	if err != nil {
		return Usage{}, err
	}
	w.setFD(d, fd)
	if err := statx(fd, emptyPath, unix.AT_EMPTY_PATH, &w.stat); err != nil {
		return Usage{}, &fs.PathError{Op: "stat", Path: d.path(), Err: err}
	}
	if (device{w.stat.Dev_major, w.stat.Dev_minor}) != w.device {
		return Usage{}, errGone
	}
	d.inode = w.stat.Ino
	return Usage{w.stat.Blocks * blockSize, 1}, nil
}

// openBelow opens a directory relative to its parent, which it reopens if that was closed to
// respect maxOpen.
func (w *worker) openBelow(d *directory) (fd int, err error) {
	if from := w.borrowFD(d.parent); from >= 0 {
		fd, err = openDir(from, d.name)
	} else if err = w.cursor.moveTo(d.parent); err == nil {
		fd, err = openDir(w.cursor.fd, d.name)
	}
	w.returnFD(d.parent)
	switch {
	case err == nil:
		return fd, nil
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP), errors.Is(err, unix.EXDEV):
		return -1, errGone
	}
	return -1, &fs.PathError{Op: "open", Path: d.path(), Err: err}
}

// openDir opens a subdirectory. It falls back to openat if the kernel or a seccomp filter rejects
// openat2; enter checks the device in either case.
func openDir(parent int, name string) (int, error) {
	how := unix.OpenHow{Flags: openFlags, Resolve: resolveFlags}
	for {
		fd, _, errno := unix.Syscall6(unix.SYS_OPENAT2, uintptr(parent), uintptr(unsafe.Pointer(unsafe.StringData(name))),
			uintptr(unsafe.Pointer(&how)), unsafe.Sizeof(how), 0, 0)
		switch errno {
		case 0:
			return int(fd), nil
		case unix.EINTR, unix.EAGAIN: // EAGAIN means a concurrent rename
			continue
		case unix.ENOSYS, unix.EPERM:
			return unix.Openat(parent, name[:len(name)-1], openFlags, 0)
		default:
			return -1, errno
		}
	}
}

// emptyPath is the empty path for AT_EMPTY_PATH.
var emptyPath = new(byte)

// statx is unix.Statx for a NUL-terminated name, which avoids a copy.
func statx(dir int, name *byte, flags int, out *unix.Statx_t) error {
	for {
		_, _, errno := unix.Syscall6(unix.SYS_STATX, uintptr(dir), uintptr(unsafe.Pointer(name)),
			uintptr(statFlags|flags), statMask, uintptr(unsafe.Pointer(out)), 0)
		switch errno {
		case 0:
			return nil
		case unix.EINTR:
			continue
		default:
			return errno
		}
	}
}

// isDots reports whether a NUL-terminated name is "." or "..".
func isDots(name []byte) bool {
	return string(name) == ".\x00" || string(name) == "..\x00"
}

// path returns the path relative to the root, for error messages. It omits the beginning of a very deep path.
func (d *directory) path() string {
	const maxNames = 16
	var names []string
	for ; d.parent != nil && len(names) < maxNames; d = d.parent {
		names = append(names, d.name[:len(d.name)-1])
	}
	if d.parent == nil {
		names = append(names, ".")
	} else {
		names = append(names, "...")
	}
	slices.Reverse(names)
	return strings.Join(names, "/")
}

func (w *walk) aborted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err != nil
}

// setFD records that a directory is open.
func (w *walk) setFD(d *directory, fd int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d.fd = fd
	w.open[d] = struct{}{}
}

// borrowFD returns a directory's descriptor, or a negative number if it was closed. The descriptor
// stays open until the caller calls returnFD.
func (w *walk) borrowFD(d *directory) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return d.fd
}

// returnFD records that the attempt to open one of d's subdirectories has finished. After the last
// attempt it closes d, unless d is the root.
func (w *walk) returnFD(d *directory) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d.waiting--
	if d.waiting == 0 && d.fd >= 0 && d.parent != nil {
		w.closeLocked(d)
	}
}

// closeLocked closes a directory. The caller must ensure that no worker has borrowed its
// descriptor; borrowers are counted in waiting.
func (w *walk) closeLocked(d *directory) {
	_ = unix.Close(d.fd) // read-only
	d.fd = -1
	delete(w.open, d)
}

// release closes the remaining descriptors after all workers have exited: the root's, and others if
// the walk was aborted.
func (w *walk) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for d := range w.open {
		w.closeLocked(d)
	}
}
