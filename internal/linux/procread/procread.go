// Package procread reads the parts of /proc/PID whose size the process chooses.
//
// A container needs no privileges to open millions of descriptors, or to declare gigabytes of its
// memory to be its arguments. The functions here use a fixed amount of memory.
//
// The package has no state and is safe for concurrent use.
package procread

import (
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// maxCmdline is in bytes. Callers look for the node's own programs, whose command lines are far shorter.
	maxCmdline   = 64 << 10
	namesPerRead = 256
)

// Cmdline returns the first 64 KiB of the arguments of the process whose directory in /proc is dir.
// The arguments are separated by NUL bytes.
func Cmdline(dir string) (string, error) {
	f, err := os.Open(filepath.Join(dir, "cmdline"))
	if err != nil {
		return "", err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxCmdline))
	return string(data), err
}

// A Descriptor is an open file of a process.
type Descriptor struct {
	Name    string // its name in /proc/PID/fd
	Target  string // a path, or a text such as socket:[123]; empty if the link cannot be read
	TooLong bool   // the file's path exceeds PATH_MAX, so Target is empty
}

// Descriptors yields the open files of the process whose directory in /proc is dir. An error ends the sequence.
func Descriptors(dir string) iter.Seq2[Descriptor, error] {
	return func(yield func(Descriptor, error) bool) {
		fds, err := os.Open(filepath.Join(dir, "fd"))
		if err != nil {
			yield(Descriptor{}, err)
			return
		}
		defer fds.Close()

		target := make([]byte, unix.PathMax)
		for {
			names, err := fds.Readdirnames(namesPerRead)
			if err != nil {
				if !errors.Is(err, io.EOF) {
					yield(Descriptor{}, err)
				}
				return
			}
			for _, name := range names {
				n, err := unix.Readlinkat(int(fds.Fd()), name, target)
				d := Descriptor{Name: name, TooLong: errors.Is(err, unix.ENAMETOOLONG)}
				if err == nil {
					d.Target = string(target[:n])
				}
				if !yield(d, nil) {
					return
				}
			}
		}
	}
}
