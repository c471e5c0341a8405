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
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A Watcher signals when the host's volumes may have changed: a filesystem was mounted or
// unmounted, a block device was added, removed or resized, or a name appeared or disappeared in a
// discovery directory. It ignores the changes that are outside its [Interest].
//
// It does not report what changed, and it misses changes without a kernel notification, such as a
// growing filesystem or a failing disk. The caller rescans on each signal and also periodically, so
// an unavailable event source is only logged.
type Watcher struct {
	log             *slog.Logger
	changed         func()
	interestChanged notify.Signal

	mu struct {
		sync.Mutex
		interest Interest
	}
}

// NewWatcher returns a Watcher that calls changed, which must not block, from Run's goroutine:
// after every change, and whenever it applies a new Interest.
func NewWatcher(log *slog.Logger, changed func()) *Watcher {
	return &Watcher{log: log, changed: changed, interestChanged: notify.NewSignal()}
}

// SetInterest replaces the Interest. It may be called from any goroutine, before or during Run.
func (w *Watcher) SetInterest(in Interest) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.mu.interest.equal(in) {
		w.mu.interest = in
		w.interestChanged.Notify()
	}
}

func (w *Watcher) interest() Interest {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.interest
}

// Run watches until ctx is done, and then returns nil.
func (w *Watcher) Run(ctx context.Context) error {
	// The mount table signals with POLLPRI, which Go's poller cannot wait for. So this goroutine
	// blocks in poll(2), and another one interrupts it through an eventfd.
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
			case <-w.interestChanged:
			case <-ctx.Done():
				done = true
			}
			_, _ = interrupt.Write(binary.NativeEndian.AppendUint64(nil, 1)) // adding to a counter does not fail
		}
	})
	return w.poll(ctx, fd)
}

func (w *Watcher) poll(ctx context.Context, interrupt int) error {
	mounts, closeMounts := w.openSource("mount table", openMountTable)
	defer closeMounts()
	uevents, closeUevents := w.openSource("uevents", openUevents)
	defer closeUevents()
	inotify, closeInotify := w.openSource("inotify", openInotify)
	defer closeInotify()

	fds := []unix.PollFd{
		{Fd: int32(mounts), Events: unix.POLLPRI},
		{Fd: int32(uevents), Events: unix.POLLIN},
		{Fd: int32(inotify), Events: unix.POLLIN},
		{Fd: int32(interrupt), Events: unix.POLLIN},
	}
	watches := dirWatches{log: w.log, inotify: inotify}
	buf := make([]byte, 16<<10)
	var table mountFilter
	var throttle mountThrottle
	for changed := true; ctx.Err() == nil; {
		if changed {
			in := w.interest()
			watches.set(in.Dirs) // a directory may have been created, replaced or mounted over
			table.interest = in.withResolvedDirs()
			table.update()             // The scan reads a table that is at least as new.
			throttle = mountThrottle{} // A new entry is usually mounted next.
			w.changed()
		}

		// The kernel keeps the mount table's event until that is polled again.
		timeout := -1
		fds[0].Fd = int32(mounts)
		if pause := time.Until(throttle.until); pause > 0 {
			timeout = int(pause.Milliseconds()) + 1
			fds[0].Fd = -1
		}
		if _, err := unix.Poll(fds, timeout); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("wait for changes of volumes: %w", err)
		}

		changed = drain(uevents, buf, table.interest.concernsUevent)
		changed = drain(inotify, buf, watches.relevant) || changed
		changed = drain(interrupt, buf, func([]byte) bool { return true }) || changed
		if fds[0].Revents != 0 && !changed {
			changed = table.update()
			if !changed {
				throttle.pause(time.Now())
			}
		}
	}
	return nil
}

const (
	// minMountPause joins the changes of a burst, such as the start of a pod.
	minMountPause = 200 * time.Millisecond
	// maxMountPause is how late a volume's mount or unmount may be noticed while other mounts keep changing.
	maxMountPause = 5 * time.Second
	// mountBurst is the number of short pauses that follow a quiet time.
	mountBurst = 4
)

// A mountThrottle limits the reads of the mount table that find no change of a volume. The kernel does not say which
// mount has changed, and reading all of them costs half as much as a scan. The zero value is ready for use.
type mountThrottle struct {
	until time.Time // the table is not read before this time
	// paidUntil advances by maxMountPause with each read, so that this is their mean interval in the long run.
	paidUntil time.Time
}

// pause records a read that found no change of a volume.
func (t *mountThrottle) pause(now time.Time) {
	if earliest := now.Add(-mountBurst * maxMountPause); t.paidUntil.Before(earliest) {
		t.paidUntil = earliest
	}
	t.paidUntil = t.paidUntil.Add(maxMountPause)
	t.until = now.Add(min(max(t.paidUntil.Sub(now), minMountPause), maxMountPause))
}

// A mountFilter remembers the mounts that may concern a volume.
type mountFilter struct {
	interest Interest
	mounts   []mountinfo.Info
}

// update reads the mount table, and reports whether those mounts have changed or are unknown.
func (f *mountFilter) update() bool {
	table, err := diskprobe.Mounts()
	last := f.mounts
	f.mounts = f.interest.mountsOfConcern(table)
	return err != nil || !slices.Equal(f.mounts, last)
}

// openSource returns the descriptor of a source of events, or -1, which poll(2) ignores.
func (w *Watcher) openSource(name string, open func() (int, error)) (fd int, closeFD func()) {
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
	// udev repeats an event after it has created the links in /dev/disk.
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

// dirWatches are the inotify watches for a set of directories. For a missing directory, its nearest
// existing ancestor is watched.
type dirWatches struct {
	log     *slog.Logger
	inotify int
	names   map[int][]string // relevant names by watch descriptor; "" matches all
	failed  map[string]bool  // directories whose failure was logged
}

func (f *dirWatches) set(dirs []string) {
	if f.inotify < 0 {
		return
	}
	old := f.names
	failed := map[string]bool{}
	f.names = map[int][]string{}
	for _, dir := range dirs {
		err := f.add(filepath.Clean(dir), "")
		failed[dir] = err != nil && !missing(err)
		if failed[dir] && !f.failed[dir] {
			f.log.Warn("new entries of a directory will be found by the periodic scan only", "dir", dir, "err", err)
		}
	}

	f.failed = failed
	for watch := range old {
		if f.names[watch] == nil {
			_, _ = unix.InotifyRmWatch(f.inotify, uint32(watch)) // it may have been removed with its directory
		}
	}
}

// add watches dir for changes of the entry name, or of any entry if name is empty. If dir is missing,
// add watches its parent for the creation of dir.
func (f *dirWatches) add(dir, name string) error {
	const mask = unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF | unix.IN_ONLYDIR
	watch, err := unix.InotifyAddWatch(f.inotify, dir, mask)
	if parent := filepath.Dir(dir); missing(err) && parent != dir {
		if err := f.add(parent, filepath.Base(dir)); err != nil {
			return err
		}
		watch, err = unix.InotifyAddWatch(f.inotify, dir, mask) // it may have been created meanwhile
	}
	if err == nil {
		f.names[watch] = append(f.names[watch], name)
	}
	return err
}

func missing(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) }

// relevant reports whether any of a series of inotify events concerns a relevant name or a watched
// directory itself, or indicates that events were lost.
func (f *dirWatches) relevant(events []byte) bool {
	for len(events) >= unix.SizeofInotifyEvent {
		// These are the fields wd and len of struct inotify_event. The name follows the struct.
		watch := int(int32(binary.NativeEndian.Uint32(events)))
		nameLength := int(binary.NativeEndian.Uint32(events[12:]))
		names := f.names[watch]
		end := min(unix.SizeofInotifyEvent+nameLength, len(events))
		name := string(bytes.TrimRight(events[unix.SizeofInotifyEvent:end], "\x00"))
		if name == "" || slices.Contains(names, "") || slices.Contains(names, name) {
			return true
		}
		events = events[end:]
	}
	return false
}
