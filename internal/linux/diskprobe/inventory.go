// Package diskprobe identifies the entries of a discovery directory, checks whether an entry is
// still the same volume, and whether it is safe to offer or to wipe.
//
// There are four levels of inspection:
//
//   - Scan and Inspect determine kind, size and identity. They do not interfere with other users,
//     so they may be repeated on volumes that are in use.
//   - Usage and Recheck determine users and content, also without interfering.
//   - Probe also determines hazards and content. It is for a volume about to be offered.
//   - Acquire opens a volume exclusively and repeats the checks through the open descriptor. It is
//     the only way to obtain a writable descriptor.
//
// The package reads /proc, /sys, the kubelet's pods directory and the volumes, and changes nothing.
// In a container it needs the host's /dev and that directory; it sees all of the host's mounts only
// if it shares the host's PID namespace. The kernel rejects the exclusive open of a mounted device
// either way.
//
// An Inventory is safe for concurrent use. A system call on a failed disk cannot be interrupted, so
// its goroutine may outlive the caller; until it returns, no other is started for the same path.
package diskprobe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// Errors that Entry.Err matches when an entry is not a usable volume. A missing entry or a dangling
// link matches fs.ErrNotExist.
var (
	ErrNotMountPoint = errors.New("not a mount point")
	ErrUnsupported   = errors.New("not a volume")
	ErrNoCapacity    = errors.New("its size is zero")
	ErrBadName       = errors.New("the name is not valid UTF-8, which the path of a PersistentVolume must be")
	ErrTimeout       = fscall.ErrTimeout
)

// A Kind is the type of an entry. The values are those of a PersistentVolume's volumeMode.
type Kind string

// The kinds of entries.
const (
	Block      Kind = "Block"      // a block device, or a link to one
	Filesystem Kind = "Filesystem" // a mount point
)

// An Entry is one name in a discovery directory.
type Entry struct {
	Name     string
	Path     string
	Kind     Kind
	Size     int64 // bytes: of the device, or of the whole filesystem
	ReadOnly bool
	// FilesystemFailed is set for a device whose filesystem is mounted for a pod, and has failed.
	FilesystemFailed bool
	Identity         Identity
	Hardware         Hardware
	// Activity is set by Scan only.
	Activity Activity
	// Err is the reason why the entry is not a usable volume. If it is set, only Name and Path are
	// valid.
	Err error

	mountID uint64
}

// Config configures an Inventory.
type Config struct {
	// PodsDir is the kubelet's pods directory. Without it, a pod that uses a raw block volume
	// through Holdfast's kubelet is not detected.
	PodsDir string
	// HealthInterval is the time between reads of an idle device, which detect its failure. An idle
	// rotational disk is never read, so that it can spin down. Zero reads every device on every call.
	HealthInterval time.Duration
}

// An Inventory inspects the volumes of this host.
type Inventory struct {
	podsDir string
	media   *mediaCache
	// calls tracks the operations that can block on a volume, and timeout limits each.
	calls   fscall.Tracker
	timeout time.Duration
	// scans maps a directory to the []*stampedEntry of its last scan.
	scans    sync.Map
	mounts   mountCache
	journals journalCheck
	// lastView is the view of the latest Scan or Inspect. Probe shares it, so that a
	// thousand new volumes do not read the same tables a thousand times.
	lastView atomic.Pointer[view]
}

// New returns an Inventory with the zero Config.
func New() *Inventory { return NewWithConfig(Config{}) }

// NewWithConfig returns an Inventory that waits five seconds for a volume to respond.
func NewWithConfig(cfg Config) *Inventory {
	inv := &Inventory{podsDir: cfg.PodsDir, timeout: 5 * time.Second}
	if cfg.HealthInterval > 0 {
		inv.media = &mediaCache{maxAge: cfg.HealthInterval, results: map[mediaKey]mediaResult{}}
	}
	inv.refresh()
	return inv
}

// refresh creates a view, and makes it the one that later calls share.
func (inv *Inventory) refresh() *view {
	v := inv.newView()
	inv.lastView.Store(v)
	return v
}

// Scan returns the entries of dir whose names match, sorted by name. A nil match selects all. The
// error concerns the directory itself, or ctx.
func (inv *Inventory) Scan(ctx context.Context, dir string, match func(name string) bool) ([]Entry, error) {
	listing, err := fscall.Do(ctx, &inv.calls, dir, inv.timeout, func() ([]os.DirEntry, error) { return os.ReadDir(dir) })
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", dir, err)
	}
	listing = slices.DeleteFunc(listing, func(e os.DirEntry) bool { return match != nil && !match(e.Name()) })
	v := inv.refresh()
	unchanged := inv.unchanged(ctx, v, dir)
	scan := make([]*stampedEntry, len(listing))
	var changed []int
	for i, e := range listing {
		scan[i] = unchanged[e.Name()]
		if scan[i] == nil {
			changed = append(changed, i)
		}
	}

	staggered(len(changed), func(n int) {
		i := changed[n]
		scan[i] = inv.inspect(ctx, v, filepath.Join(dir, listing[i].Name()))
	})
	// If this call times out, the entries have no Activity, and the next scan detects any change.
	activities, _ := fscall.Do(ctx, &inv.calls, "usage", inv.timeout, func() ([]Activity, error) {
		activities := make([]Activity, len(scan))
		for i, e := range scan {
			activities[i] = v.activity(e)
		}
		return activities, nil
	})
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	inv.scans.Store(dir, scan)
	entries := make([]Entry, len(scan))
	for i, e := range scan {
		entries[i] = e.Entry
	}
	for i, activity := range activities {
		entries[i].Activity = activity
	}
	return entries, nil
}

// Inspect returns the entry at path.
func (inv *Inventory) Inspect(ctx context.Context, path string) Entry {
	return inv.inspect(ctx, inv.refresh(), filepath.Clean(path)).Entry
}

// InspectAll returns the entries at paths, in that order. The paths that do not respond time out concurrently.
func (inv *Inventory) InspectAll(ctx context.Context, paths []string) []Entry {
	v := inv.refresh()
	entries := make([]Entry, len(paths))
	staggered(len(paths), func(i int) { entries[i] = inv.inspect(ctx, v, filepath.Clean(paths[i])).Entry })
	return entries
}

func (inv *Inventory) inspect(ctx context.Context, v *view, path string) *stampedEntry {
	e := &stampedEntry{Entry: Entry{Name: filepath.Base(path), Path: path}}
	h, err := fscall.Do(ctx, &inv.calls, v.timeoutKey(path), inv.timeout, func() (*handle, error) {
		if !utf8.ValidString(path) {
			return nil, fmt.Errorf("%w: rename it", ErrBadName)
		}
		h, err := v.open(path)
		if err != nil {
			return nil, err
		}
		if info, err := h.file.Stat(); err == nil {
			h.changed = info.Sys().(*syscall.Stat_t).Ctim.Nano()
		}
		h.filesystemFailed = h.id.Kind == Block && v.hasFailedFilesystem(h.id.Device)
		return h, h.file.Close()
	})
	if err != nil {
		e.Err = fmt.Errorf("%q: %w", path, err)
		return e
	}

	e.Kind = h.id.Kind
	e.Size = h.id.Size
	e.ReadOnly = h.readOnly
	e.FilesystemFailed = h.filesystemFailed
	e.Identity = h.id
	e.stamp = h.stamp
	e.Hardware = describeHardware(h.id.Device)
	if h.mount != nil {
		e.mountID = h.mount.id
		e.changed = h.changed
	}
	return e
}

// A view is an approximate snapshot of the kernel's tables. Each table is read lazily.
type view struct {
	boot string // the kernel's boot ID
	// liveMounts has the present mount table, which may be newer than the result of mounts.
	liveMounts *mountCache
	media      *mediaCache
	journals   *journalCheck
	calls      *fscall.Tracker

	// Each of these functions reads a table on its first call, and then returns the same result.
	pods       func() (podVolumes, error)
	mounts     func() (*mountTable, error)
	hostMounts func() *mountTable         // see [hostMounts]
	podMounts  func() map[uint64][]*mount // see [view.podMountsByDevice]
	serials    func() map[string]int      // see [countSerials]
	loops      func() map[uint64]string   // see [loopsByDevice]
	system     func() map[uint64]string   // see [view.systemDisks]

	// backing maps a device number to a func() (Identity, error); see [view.backingDevice].
	backing sync.Map
	// peers maps an [Identity.Start] to a func() []peer; see [view.markSharedUUIDs].
	peers sync.Map
}

func (inv *Inventory) newView() *view {
	v := &view{
		boot:       readLine("/proc/sys/kernel/random/boot_id"),
		mounts:     sync.OnceValues(inv.mounts.get),
		liveMounts: &inv.mounts,
		media:      inv.media,
		journals:   &inv.journals,
		calls:      &inv.calls,
		hostMounts: sync.OnceValue(hostMounts),
		serials:    sync.OnceValue(countSerials),
		loops:      sync.OnceValue(loopsByDevice),
	}
	v.pods = sync.OnceValues(func() (podVolumes, error) { return v.readPodVolumes(inv.podsDir) })
	v.podMounts = sync.OnceValue(v.podMountsByDevice)
	v.system = sync.OnceValue(v.systemDisks)
	return v
}

// timeoutKey returns the key of path for [fscall.Do]. It includes the ID of the mount at path, so that
// a healthy filesystem is not affected by a hung filesystem that was previously mounted there.
func (v *view) timeoutKey(path string) string {
	if table, err := v.mounts(); err == nil && table.byPoint[path] != nil {
		return fmt.Sprint(path, "\x00", table.byPoint[path].id)
	}
	return path
}

// A handle is a volume that is open for reading.
type handle struct {
	file     *os.File
	id       Identity
	readOnly bool

	// Set for a Block only.
	filesystemFailed bool

	// Set for a Filesystem only.
	mount   *mount
	stamp   stamp
	changed int64 // ctime of the root directory, in nanoseconds
}

// open opens and identifies the entry at path. It uses O_PATH first, because opening a FIFO blocks
// and opening a character device can have side effects.
func (v *view) open(path string) (*handle, error) {
	dir, err := unix.Open(filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	parent := os.NewFile(uintptr(dir), filepath.Dir(path))
	defer parent.Close()

	ref, fileType, err := openPath(parent, path, unix.O_NOFOLLOW)
	link := fileType == unix.S_IFLNK
	if link {
		ref.Close()
		ref, fileType, err = openPath(parent, path, 0)
		if err != nil {
			return nil, fmt.Errorf("follow the link (a container needs the host's /dev): %w", err)
		}
	}
	if err != nil {
		return nil, err
	}
	defer ref.Close()

	switch {
	case fileType == unix.S_IFBLK:
		return v.openDevice(ref)
	case fileType != unix.S_IFDIR:
		return nil, fmt.Errorf("%w: neither a directory nor a block device", ErrUnsupported)
	case link:
		return nil, fmt.Errorf("%w: a link to a directory is not followed; use a bind mount", ErrUnsupported)
	}
	return v.openMount(parent, ref)
}

// openPath returns an O_PATH descriptor of the last element of path, which is in
// parent, and its file type (S_IFMT).
func openPath(parent *os.File, path string, flags int) (*os.File, uint32, error) {
	fd, err := unix.Openat(int(parent.Fd()), filepath.Base(path), flags|unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, 0, err
	}
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return nil, 0, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), path), stat.Mode & unix.S_IFMT, nil
}

// reopen opens the object that file refers to, even if its path has changed.
func reopen(file *os.File, flags int) (*os.File, error) {
	fd, err := unix.Open(fmt.Sprint("/proc/self/fd/", file.Fd()), flags|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), file.Name()), nil
}
