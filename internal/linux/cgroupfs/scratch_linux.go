package cgroupfs

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// scratch holds the reusable buffers of one read.
type scratch struct {
	path   []byte
	data   []byte
	values [12]Value
}

// file returns the content of a cgroup file, truncated to the buffer, or nil if it cannot be read.
// The result is valid until the next call.
func (s *scratch) file(dir, group, name string) []byte {
	fd := s.open(dir, group, name)
	if fd < 0 {
		return nil
	}
	n := 0
	for n < len(s.data) {
		got, err := unix.Read(fd, s.data[n:])
		if err == unix.EINTR {
			continue
		}
		if err != nil || got <= 0 {
			break
		}
		n += got
	}

	_ = unix.Close(fd) // read-only
	if n == 0 {
		return nil
	}
	return s.data[:n]
}

// exists reports whether a cgroup file can be opened.
func (s *scratch) exists(dir, group, name string) bool {
	fd := s.open(dir, group, name)
	if fd < 0 {
		return false
	}
	_ = unix.Close(fd) // read-only
	return true
}

// numbers reads a file of any length with one number per line.
func (s *scratch) numbers(dir, group, name string) (all []int, ok bool) {
	fd := s.open(dir, group, name)
	if fd < 0 {
		return nil, false
	}
	defer func() { _ = unix.Close(fd) }() // read-only
	number := 0
	for {
		n, err := unix.Read(fd, s.data)
		switch {
		case err == unix.EINTR:
			continue
		case err != nil:
			return nil, false
		case n <= 0:
			return all, true
		}
		for _, c := range s.data[:n] {
			if c == '\n' {
				all = append(all, number)
				number = 0
				continue
			}
			number = number*10 + int(c-'0')
		}
	}
}

// open opens a cgroup file without allocating its path. It returns -1 on failure.
func (s *scratch) open(dir, group, name string) int {
	if dir == "" {
		return -1
	}
	s.path = append(s.path[:0], dir...)
	s.path = append(s.path, '/')
	s.path = append(s.path, group...)
	s.path = append(s.path, '/')
	s.path = append(s.path, name...)
	s.path = append(s.path, 0)

	// The path is absolute, so openat ignores its first argument.
	for {
		fd, _, errno := unix.Syscall6(unix.SYS_OPENAT, ^uintptr(0), uintptr(unsafe.Pointer(&s.path[0])), unix.O_RDONLY|unix.O_CLOEXEC, 0, 0, 0)
		switch errno {
		case 0:
			return int(fd)
		case unix.EINTR:
			continue
		default:
			return -1
		}
	}
}

func (s *scratch) number(dir, group, name string) Value {
	return parseNumber(s.file(dir, group, name))
}

// stat parses "name value" lines, and returns the values of names in the same order. The result is
// valid until the next call.
func (s *scratch) stat(data []byte, names []string) []Value {
	into := s.values[:len(names)]
	parseStat(data, names, into)
	return into
}
