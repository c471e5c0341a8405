package dirpool

import (
	"errors"
	"io/fs"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// An Unreserved says why the pool's filesystem does not guarantee the space of an image file. The
// volume may then get I/O errors when that filesystem is full. The zero value means that the space
// is guaranteed.
type Unreserved string

// The reasons.
const (
	CopyOnWriteFilesystem Unreserved = "the pool's filesystem writes every change to new blocks"
	CopyOnWriteFile       Unreserved = "the file is copy-on-write; moving the pool replaces it"
	SharedBlocks          Unreserved = "the file shares blocks with a snapshot or a copy"
	SparseFile            Unreserved = "the file has holes, which the pool's filesystem is too full or unable to allocate"
)

// A Reservation describes how an image file is stored.
type Reservation struct {
	Unreserved Unreserved
	// Holes is the number of bytes that [Pool.Reserve] would allocate.
	Holes int64
	// UnsafeIO indicates that the loop device uses direct I/O although the filesystem is
	// copy-on-write, as Holdfast 0.3.0 set it up. [Pool.Attach] corrects that.
	UnsafeIO bool
}

// Reserve allocates the holes in the image file of a volume, which may be in use.
func (p Pool) Reserve(name string) error { return image(p.volume(name)).allocate(0) }

const (
	zfsMagic = 0x2fc12fc1
	// noCopyOnWrite is FS_NOCOW_FL; see ioctl_iflags(2).
	noCopyOnWrite = 0x00800000
)

// filesystemType returns the f_type of statfs(2), or 0 after an error.
func filesystemType(path string) uint32 {
	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return 0
	}
	return uint32(disk.Type)
}

// onCopyOnWrite reports whether the file is on a filesystem that normally overwrites no block.
func (i image) onCopyOnWrite() bool {
	switch filesystemType(i.file()) {
	case unix.BTRFS_SUPER_MAGIC, unix.BCACHEFS_SUPER_MAGIC, unix.NILFS_SUPER_MAGIC, zfsMagic:
		return true
	default:
		return false
	}
}

// createFile creates the file, without content. btrfs honours an allocation only for the first
// write of each block unless the file is exempt from copy-on-write, which it permits only while the
// file is empty.
func (i image) createFile() error {
	f, err := os.OpenFile(i.file(), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if filesystemType(i.file()) != unix.BTRFS_SUPER_MAGIC {
		return nil
	}
	// The flag replaces all inherited ones, because it conflicts with compression. A zoned btrfs
	// rejects it, which reservation then reports.
	err = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, noCopyOnWrite)
	if err != nil && !errors.Is(err, unix.EPERM) {
		return &fs.PathError{Op: "disable copy-on-write for", Path: i.file(), Err: err}
	}
	return nil
}

// reservation inspects the file. It returns the zero value if the file is unreadable, which
// mounting it reports.
func (i image) reservation() Reservation {
	f, err := os.OpenFile(i.file(), os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return Reservation{}
	}
	defer f.Close()
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return Reservation{}
	}

	const blockSize = 512 // the unit of st_blocks
	holes := stat.Size - stat.Blocks*blockSize
	isCopyOnWrite := i.onCopyOnWrite()
	isBtrfs := filesystemType(i.file()) == unix.BTRFS_SUPER_MAGIC
	r := Reservation{UnsafeIO: isCopyOnWrite && blockdev.LoopUsesDirectIO(i.device())}
	switch {
	case isCopyOnWrite && !isBtrfs:
		r.Unreserved = CopyOnWriteFilesystem
	case isBtrfs && !isExemptFromCopyOnWrite(f):
		r.Unreserved = CopyOnWriteFile
	case holes > 0:
		r.Unreserved = SparseFile
		r.Holes = holes
	case isBtrfs && isShared(f, stat.Size-1):
		// Checking every block would be slow. The last one is rarely written, so it remains shared
		// for as long as a snapshot exists.
		r.Unreserved = SharedBlocks
	}
	return r
}

func isExemptFromCopyOnWrite(f *os.File) bool {
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	return err == nil && flags&noCopyOnWrite != 0
}

// isShared reports whether another file or a snapshot refers to the block at an offset. The request
// is described in the kernel's Documentation/filesystems/fiemap.rst.
func isShared(f *os.File, offset int64) bool {
	const (
		fiemap       = 0xc020660b // FS_IOC_FIEMAP
		extentShared = 0x2000     // FIEMAP_EXTENT_SHARED
	)
	request := struct {
		start, length          uint64
		_, mapped, capacity, _ uint32
		extent                 struct {
			_     [5]uint64
			flags uint32
			_     [3]uint32
		}
	}{start: uint64(offset), length: 1, capacity: 1}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fiemap, uintptr(unsafe.Pointer(&request)))
	return errno == 0 && request.mapped == 1 && request.extent.flags&extentShared != 0
}
