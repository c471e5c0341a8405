package diskprobe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// ErrReplaced is matched by the error for a volume that is not provably the expected one.
var ErrReplaced = errors.New("not the volume that was recorded")

// ErrReadOnly is matched by the error of Acquire for a read-only volume.
var ErrReadOnly = errors.New("it is read-only")

var errBusy = errors.New("held by another process, or mounted in another namespace")

// A Volume is a device or a mount point that is locked exclusively for cleaning. It is not safe for
// concurrent use.
type Volume struct {
	// File is the device, opened with O_EXCL and O_DIRECT, or the mounted directory.
	File *os.File
	// Identity is the volume's identity when it was acquired.
	Identity Identity

	mount *mount
	lock  *os.File // excludes other cleaners, also while File is closed
}

// Acquire opens the volume at path for writing. The error matches ErrReplaced unless the opened
// volume is the Same as want, and ErrUnsafe if it has a hazard that is not allowed or another
// process has locked it. The caller must Release the volume.
func (inv *Inventory) Acquire(ctx context.Context, path string, want Identity, allow []HazardKind) (*Volume, error) {
	path = filepath.Clean(path)
	volume, err := fscall.Acquire(ctx, &inv.calls, inv.lastView.Load().timeoutKey(path), inv.timeout, func() (*Volume, error) {
		v := inv.newView()
		v.media = nil // A write must not rely on cached reads of the device.
		return v.acquire(ctx, path, want, allow)
	}, (*Volume).Release)
	if err != nil {
		inv.media.forget(want.Device) // it may have failed
		return nil, fmt.Errorf("%q: %w", path, err)
	}
	return volume, nil
}

func (v *view) acquire(ctx context.Context, path string, want Identity, allow []HazardKind) (*Volume, error) {
	h, err := v.open(path)
	if err != nil {
		return nil, err
	}
	defer h.file.Close()
	if err := checkSame(want, h.id); err != nil {
		return nil, err
	}
	if h.readOnly {
		return nil, ErrReadOnly
	}
	if err := v.checkUnused(h, allow); err != nil {
		return nil, err
	}
	volume, err := h.openExclusive(ctx, unix.O_RDWR, time.Second)
	if errors.Is(err, errBusy) {
		return nil, fmt.Errorf("%w: %w", ErrUnsafe, err)
	}
	return volume, err
}

// CheckUnused repeats the hazard checks of Acquire on an acquired volume. A mount or a raw device
// can be given to a pod while the volume is locked.
func (inv *Inventory) CheckUnused(volume *Volume, allow []HazardKind) error {
	return inv.newView().checkUnused(&handle{id: volume.Identity, mount: volume.mount}, allow)
}

func (v *view) checkUnused(h *handle, allow []HazardKind) error {
	found, err := v.hazards(h)
	if err != nil {
		return err
	}
	if h.mount != nil && !found.has(InUse) {
		found = append(found, containerHazards(h.mount, v.tables())...)
	}
	return Findings{Hazards: found}.Check(allow)
}

// checkSame returns an error that matches ErrReplaced unless got is provably the same volume as want.
func checkSame(want, got Identity) error {
	switch want.Compare(got) {
	case Same:
		return nil
	case Different:
		return fmt.Errorf("%w: it is %s, not %s", ErrReplaced, got.Describe(), want.Describe())
	default:
		return fmt.Errorf("%w, as far as can be proven: it is %s, and was %s", ErrReplaced, got.Describe(), want.Describe())
	}
}

// openExclusive opens and locks the volume, or returns errBusy after timeout. It retries, because some
// users are transient: a probe, a killed command, a child process between fork and exec.
func (h *handle) openExclusive(ctx context.Context, access int, timeout time.Duration) (*Volume, error) {
	for wait := time.Millisecond; ; wait *= 2 {
		volume := &Volume{Identity: h.id, mount: h.mount}
		err := volume.lockAndOpen(h.file, access)
		if err == nil {
			return volume, nil
		}
		volume.Release()
		if !errors.Is(err, unix.EBUSY) && !errors.Is(err, unix.EAGAIN) {
			return nil, fmt.Errorf("open it exclusively: %w", err)
		}
		if wait > timeout {
			return nil, errBusy
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(wait):
		}
	}
}

// lockAndOpen locks and opens the object that file refers to. access is O_RDONLY or O_RDWR.
func (v *Volume) lockAndOpen(file *os.File, access int) (err error) {
	if v.Identity.Kind == Filesystem {
		v.lock, err = openDirectory(file, ".")
		if err != nil {
			return err
		}
		v.File, err = openDirectory(file, ".")
		if err != nil {
			return err
		}
		return unix.Flock(int(v.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}

	v.lock, err = reopen(file, access)
	if err != nil {
		return err
	}
	// The lock is not flock(2), because udev and "wipefs --lock" take that on devices themselves.
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if access == unix.O_RDONLY {
		lock.Type = unix.F_RDLCK
	}
	if err := unix.FcntlFlock(v.lock.Fd(), unix.F_OFD_SETLK, &lock); err != nil {
		return err
	}
	v.File, err = reopen(file, access|unix.O_EXCL|unix.O_DIRECT)
	return err
}

// Content returns the volume's current content. The findings contain no hazards.
func (v *Volume) Content() (Findings, error) { return content(v.File, v.Identity) }

// Yield closes File for a program that needs the exclusive open itself, such as mkfs. It returns
// another descriptor of the volume, which Release closes. The volume cannot be acquired again while
// any process that inherited that descriptor is running.
func (v *Volume) Yield() *os.File {
	v.File.Close()
	return v.lock
}

// Release closes the volume. A caller that wrote to it must sync first. Release is idempotent.
func (v *Volume) Release() {
	v.File.Close()
	v.lock.Close()
}
