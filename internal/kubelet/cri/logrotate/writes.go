package logrotate

import (
	"encoding/binary"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// A writeWatcher reports the next write to a file. fsnotify has no one-shot watches, and would wake the agent
// for every line of every log.
type writeWatcher struct {
	fd     int
	events *os.File // owns fd

	mu      sync.Mutex
	waiting map[int]notify.Signal // by watch descriptor; guarded by mu
}

func newWriteWatcher() (*writeWatcher, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("inotify_init", err)
	}
	return &writeWatcher{fd: fd, events: os.NewFile(uintptr(fd), "inotify"), waiting: map[int]notify.Signal{}}, nil
}

// notifyOnce notifies written at the next write to path, or at its removal. If w is nil or the file cannot be
// watched, it does nothing, which leaves the file to the periodic check.
func (w *writeWatcher) notifyOnce(path string, written notify.Signal) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if watch, err := unix.InotifyAddWatch(w.fd, path, unix.IN_MODIFY|unix.IN_ONESHOT|unix.IN_DONT_FOLLOW); err == nil {
		w.waiting[watch] = written
	}
}

// run delivers notifications until w.events is closed.
func (w *writeWatcher) run() {
	// The events of a file have no name, so all have the same size.
	var buffer [64 * unix.SizeofInotifyEvent]byte
	for {
		n, err := w.events.Read(buffer[:])
		if err != nil {
			return
		}
		w.mu.Lock()
		for offset := 0; offset < n; offset += unix.SizeofInotifyEvent {
			watch := int(binary.NativeEndian.Uint32(buffer[offset:]))
			if written, ok := w.waiting[watch]; ok {
				written.Notify()
				delete(w.waiting, watch)
			}
		}
		w.mu.Unlock()
	}
}
