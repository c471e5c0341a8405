// Package regularfile opens files at paths that other processes control. A FIFO without a writer,
// or a device, must not block the reader.
package regularfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// Open opens a regular file for reading without blocking, and returns its FileInfo. It checks the
// open descriptor rather than the path, since the file may be replaced concurrently. Anything but a
// regular file is an error that names the path. flags adds open(2) flags, such as
// syscall.O_NOFOLLOW.
func Open(path string, flags int) (*os.File, fs.FileInfo, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOCTTY|flags, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		_ = f.Close() // nothing was written
		return nil, nil, err
	}
	return f, info, nil
}

// ReadAll opens a regular file as Open does and reads it. A file longer than limit bytes is an
// error that names the path.
func ReadAll(path string, limit int64) (data []byte, info fs.FileInfo, err error) {
	f, info, err := Open(path, 0)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	data, err = io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(data)) > limit {
		err = fmt.Errorf("%s has more than %d bytes", path, limit)
	}
	if err != nil {
		return nil, nil, err
	}
	return data, info, nil
}
