package crilog

import (
	"bytes"
	"errors"
	"io"
)

// maxPrefix exceeds the length in bytes of any entry's prefix: its time, stream and tags.
const maxPrefix = 96

// blockSize is the size of each backward read.
const blockSize = 32 << 10

// tailStart returns the offset of the last n lines in a file of the given size. A line split over
// several entries counts once, and an unterminated last line counts too.
func tailStart(f io.ReaderAt, size, n int64) (int64, error) {
	if n <= 0 {
		return size, nil
	}
	var lines int64
	buf := make([]byte, blockSize)
	next := size // start of the entry after the current one
	for right := size; right > 0; {
		left := max(right-blockSize, 0)
		chunk := buf[:right-left]
		if _, err := f.ReadAt(chunk, left); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		for i := len(chunk); ; {
			i = bytes.LastIndexByte(chunk[:i], '\n')
			if i < 0 {
				break
			}
			start := left + int64(i) + 1
			if start >= next {
				continue // the newline of the last entry
			}
			isLineEnd, err := endsLine(f, start, next == size)
			if err != nil {
				return 0, err
			}
			if isLineEnd {
				lines++
				if lines > n {
					return next, nil
				}
			}
			next = start
		}
		right = left
	}

	if next > 0 { // the first entry of the file
		isLineEnd, err := endsLine(f, 0, next == size)
		if err != nil {
			return 0, err
		}
		if isLineEnd && lines+1 > n {
			return next, nil
		}
	}
	return 0, nil
}

// endsLine reports whether the entry at start ends a line; the last entry of a
// file always does.
func endsLine(f io.ReaderAt, start int64, last bool) (bool, error) {
	if last {
		return true, nil
	}
	buf := make([]byte, maxPrefix)
	n, err := f.ReadAt(buf, start)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	line, _, _ := bytes.Cut(buf[:n], []byte{'\n'})
	entry, err := Parse(line)
	return err == nil && !entry.Partial, nil
}
