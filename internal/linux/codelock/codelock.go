// Package codelock keeps the code of this process in memory while the host thrashes.
//
// The kernel runs the OOM killer only when it can reclaim nothing, and it can always reclaim the pages of an
// executable. A host that is almost out of memory can therefore spend minutes reading the same code from its disk.
// Go suffers more than that suggests: a thread that waits for a page retains its P, so other goroutines and
// every garbage collection wait with it.
//
// The lock covers only the executable. mlockall(2) would also lock the mapped files of databases, and would
// prevent the runtime from returning free heap. The package starts no goroutines.
package codelock

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// onFault is MLOCK_ONFAULT: pages are locked if they are resident, or once they are used. No page is read for the lock.
const onFault = 1

// An Executable is the mappings of this process's executable file. It is safe for concurrent use.
type Executable struct{ mappings []*procfs.ProcMap }

// Find returns the Executable. It reads /proc, so it should be called before memory is short.
func Find() (*Executable, error) {
	self, err := procfs.Self()
	if err != nil {
		return nil, fmt.Errorf("find the executable's mappings: %w", err)
	}
	all, err := self.ProcMaps()
	if err != nil {
		return nil, fmt.Errorf("find the executable's mappings: %w", err)
	}

	// The executable has the lowest addresses of any code. Its path is of no use, because an upgrade replaces the file.
	i := slices.IndexFunc(all, func(m *procfs.ProcMap) bool { return m.Perms.Execute && m.Inode != 0 })
	if i < 0 {
		return nil, errors.New("find the executable's mappings: no file is mapped for execution")
	}
	text := all[i]
	return &Executable{slices.DeleteFunc(all, func(m *procfs.ProcMap) bool { return m.Dev != text.Dev || m.Inode != text.Inode })}, nil
}

// Lock makes the kernel retain each page of the executable that is resident or is used from now on. It needs CAP_IPC_LOCK.
func (e *Executable) Lock() error { return e.each("mlock2", unix.SYS_MLOCK2, onFault) }

// Unlock lets the kernel reclaim the pages again.
func (e *Executable) Unlock() error { return e.each("munlock", unix.SYS_MUNLOCK, 0) }

func (e *Executable) each(name string, trap, flags uintptr) error {
	for _, m := range e.mappings {
		if _, _, errno := unix.Syscall(trap, m.StartAddr, m.EndAddr-m.StartAddr, flags); errno != 0 {
			return os.NewSyscallError(name, errno)
		}
	}
	return nil
}
