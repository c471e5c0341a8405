package filelock

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Label attaches a positive number to the lock, which other processes read with [LabelOf]. Unlike the
// content of the file, a label disappears when its process exits.
//
// The label is stored as a shared fcntl(2) lock on one byte, whose offset is the number.
func (l Lock) Label(label int64) error {
	record := unix.Flock_t{Type: unix.F_RDLCK, Start: label, Len: 1}
	if err := unix.FcntlFlock(l.Fd(), unix.F_OFD_SETLK, &record); err != nil {
		return &fs.PathError{Op: "label the lock", Path: l.Name(), Err: err}
	}
	return nil
}

// LabelOf returns the label of the Lock on path. It is 0 if there is no Lock, or if the Lock has no label.
func LabelOf(path string) int64 {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	if !lockedExclusively(f) {
		return 0
	}
	record := unix.Flock_t{Type: unix.F_WRLCK} // the whole file
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &record); err != nil {
		return 0
	}
	if record.Type == unix.F_UNLCK || record.Len != 1 {
		return 0
	}
	return record.Start
}
