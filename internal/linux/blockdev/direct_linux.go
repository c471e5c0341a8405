package blockdev

import (
	"io"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// alignment suits O_DIRECT on devices with logical blocks of 512 or 4,096 bytes.
const alignment = 4096

// AlignedBuffer returns size zero bytes at an address that O_DIRECT accepts.
func AlignedBuffer(size int) []byte {
	buf := make([]byte, size+alignment)
	skip := int(-uintptr(unsafe.Pointer(&buf[0])) % alignment)
	return buf[skip : skip+size]
}

// A DirectReader reads any range of a device that was opened with O_DIRECT, bypassing the page
// cache.
type DirectReader struct{ File *os.File }

// ReadAt implements io.ReaderAt.
func (r DirectReader) ReadAt(p []byte, offset int64) (int, error) {
	skip := int(offset % alignment)
	buf := AlignedBuffer((skip + len(p) + alignment - 1) &^ (alignment - 1))
	n, err := unix.Pread(int(r.File.Fd()), buf, offset-int64(skip))
	if err != nil {
		return 0, &os.PathError{Op: "read", Path: r.File.Name(), Err: err}
	}
	n = copy(p, buf[min(skip, n):n])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
