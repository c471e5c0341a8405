package discoverer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// This file tells when the volumes of a machine may have changed: something was
// mounted or unmounted, a block device came, went or was resized, or a name appeared
// or disappeared in a discovery folder.
//
// It never says what changed, and it misses what the kernel does not announce, such as
// a filesystem that grows or a disk that begins to fail. Its user looks for itself, and
// looks periodically too. For that reason a source that is unavailable is only logged.

// A Watcher watches the mount table, block uevents and a set of folders.
type Watcher struct {
	log     *slog.Logger
	changed func()
	reset   notify.Signal // the set of folders changed

	mu struct {
		sync.Mutex
		folders []string
	}
}

// NewWatcher returns a Watcher that calls changed, which must not block, from Run's goroutine:
// after every change, and whenever it has begun to watch something.
func NewWatcher(log *slog.Logger, changed func()) *Watcher {
	return &Watcher{log: log, changed: changed, reset: notify.NewSignal()}
}

// SetFolders replaces the watched folders, which need not exist yet. Any goroutine may
// call it, before or during Run.
func (w *Watcher) SetFolders(dirs []string) {
	dirs = slices.Sorted(slices.Values(dirs))
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.mu.folders, dirs) {
		w.mu.folders = dirs
		w.reset.Notify()
	}
}

func (w *Watcher) folders() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.folders
}

// Run watches until ctx is done, and then returns nil.
func (w *Watcher) Run(ctx context.Context) error {
	// The mount table signals with POLLPRI, which Go's poller cannot wait for. So this
	// goroutine sits in poll(2), and another one interrupts it through an eventfd.
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return fmt.Errorf("create an eventfd: %w", err)
	}
	interrupt := os.NewFile(uintptr(fd), "eventfd")
	defer interrupt.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		for done := false; !done; {
			select {
			case <-w.reset:
			case <-ctx.Done():
				done = true
			}
			_, _ = interrupt.Write(binary.NativeEndian.AppendUint64(nil, 1)) // adding to a counter does not fail
		}
	})
	return w.poll(ctx, fd)
}

func (w *Watcher) poll(ctx context.Context, interrupt int) error {
	mounts, closeMounts := w.source("mount table", openMountTable)
	defer closeMounts()
	uevents, closeUevents := w.source("uevents", openUevents)
	defer closeUevents()
	inotify, closeInotify := w.source("inotify", openInotify)
	defer closeInotify()

	fds := []unix.PollFd{
		{Fd: int32(mounts), Events: unix.POLLPRI},
		{Fd: int32(uevents), Events: unix.POLLIN},
		{Fd: int32(inotify), Events: unix.POLLIN},
		{Fd: int32(interrupt), Events: unix.POLLIN},
	}
	watches := folderWatches{log: w.log, inotify: inotify}
	buf := make([]byte, 16<<10)
	for changed := true; ctx.Err() == nil; {
		if changed {
			watches.set(w.folders()) // a folder may have been created, replaced or mounted over
			w.changed()
		}
		if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("wait for changes of volumes: %w", err)
		}
		changed = fds[0].Revents != 0
		changed = drain(uevents, buf, aboutBlockDevice) || changed
		changed = drain(inotify, buf, watches.relevant) || changed
		changed = drain(interrupt, buf, func([]byte) bool { return true }) || changed
	}
	return nil
}

// source returns the descriptor of a source of events, or -1, which poll(2) ignores.
func (w *Watcher) source(name string, open func() (int, error)) (fd int, closeIt func()) {
	fd, err := open()
	if err != nil {
		w.log.Warn("some changes of volumes will be found by the periodic scan only", "source", name, "err", err)
		return -1, func() {}
	}
	return fd, func() { _ = unix.Close(fd) } // it was only read
}

func openMountTable() (int, error) {
	return unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
}

func openInotify() (int, error) { return unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK) }

func openUevents() (int, error) {
	// udev repeats an event when it has made the links in /dev/disk.
	const kernel, udev = 1, 2
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_KOBJECT_UEVENT)
	if err != nil {
		return 0, err
	}
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: kernel | udev}); err != nil {
		return 0, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func aboutBlockDevice(uevent []byte) bool {
	return bytes.Contains(uevent, []byte("\x00SUBSYSTEM=block\x00"))
}

// drain reads all that is queued on fd, and reports whether any of it was relevant or lost.
func drain(fd int, buf []byte, relevant func([]byte) bool) bool {
	found := false
	for {
		n, err := unix.Read(fd, buf)
		if err != nil {
			return found || errors.Is(err, unix.ENOBUFS)
		}
		found = found || relevant(buf[:n])
	}
}

// folderWatches are the inotify watches for a set of folders. A folder that is missing
// is awaited in its nearest ancestor.
type folderWatches struct {
	log     *slog.Logger
	inotify int
	names   map[int][]string // that matter, by watch descriptor; "" stands for all
	failed  map[string]bool  // folders that were logged
}

func (f *folderWatches) set(folders []string) {
	if f.inotify < 0 {
		return
	}
	old, failed := f.names, map[string]bool{}
	f.names = map[int][]string{}
	for _, folder := range folders {
		err := f.add(filepath.Clean(folder), "")
		if failed[folder] = err != nil && !missing(err); failed[folder] && !f.failed[folder] {
			f.log.Warn("new entries of a folder will be found by the periodic scan only", "folder", folder, "err", err)
		}
	}
	f.failed = failed
	for watch := range old {
		if f.names[watch] == nil {
			_, _ = unix.InotifyRmWatch(f.inotify, uint32(watch)) // it may have ended with its folder
		}
	}
}

// add watches dir for name.
func (f *folderWatches) add(dir, name string) error {
	const mask = unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF | unix.IN_ONLYDIR
	watch, err := unix.InotifyAddWatch(f.inotify, dir, mask)
	if parent := filepath.Dir(dir); missing(err) && parent != dir {
		if err := f.add(parent, filepath.Base(dir)); err != nil {
			return err
		}
		watch, err = unix.InotifyAddWatch(f.inotify, dir, mask) // in case it came meanwhile
	}
	if err == nil {
		f.names[watch] = append(f.names[watch], name)
	}
	return err
}

func missing(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) }

// relevant reports whether any of a series of inotify events is about a name that
// matters, about a watched folder itself, or says that events were lost.
func (f *folderWatches) relevant(events []byte) bool {
	for len(events) >= unix.SizeofInotifyEvent {
		names := f.names[int(int32(binary.NativeEndian.Uint32(events)))]
		end := min(unix.SizeofInotifyEvent+int(binary.NativeEndian.Uint32(events[12:])), len(events))
		name := string(bytes.TrimRight(events[unix.SizeofInotifyEvent:end], "\x00"))
		if name == "" || slices.Contains(names, "") || slices.Contains(names, name) {
			return true
		}
		events = events[end:]
	}
	return false
}
