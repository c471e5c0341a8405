package treetar

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strconv"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	fuseDevice = "/dev/fuse"
	// viewRead is the size of the largest read request.
	viewRead = 1 << 20
)

// CheckView returns an error if this host cannot mount a [View].
func CheckView() error {
	device, err := os.OpenFile(fuseDevice, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return device.Close()
}

// A View presents a [Capture] to another process as a read-only FUSE filesystem. It makes two promises to
// an archiver that skips the files whose inode number, size, mtime and ctime it has seen before:
//
//   - A read returns the bytes that the file had at the capture, or fails with ESTALE or EIO.
//   - Those four values never recur with other bytes. A file that may change and retain them has the
//     time of the mount as its ctime.
//
// So nothing depends on which files the archiver reads. SELinux labels are absent, because the kernel
// would replace them by the label of the mount.
type View struct {
	// Mount is attached nowhere. This process must not read it: if the process were killed meanwhile,
	// it would wait for its own response.
	Mount *os.File

	originals *os.File
}

// View mounts the capture of the tree at dir. The goroutines that serve the view end once it is closed
// and its last reader has exited.
func (c *Capture) View(dir string) (*View, error) {
	originals, err := openTop(dir)
	if err != nil {
		return nil, err
	}
	mount, device, err := mountFUSE()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mount a FUSE filesystem: %w", err), originals.Close())
	}
	view := &View{Mount: mount, originals: originals}

	// With a path of this form, the server takes over the descriptor of a filesystem that is mounted already.
	options := &fuse.MountOptions{MaxWrite: viewRead, EnableAcl: true, DisableSplice: true}
	options.Logger = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug) // it would report each optional request, such as POLL
	server, err := fuse.NewServer(newViewFS(c, originals), "/dev/fd/"+strconv.Itoa(device), options)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve a FUSE filesystem: %w", err), view.Close())
	}
	go server.Serve()
	return view, nil
}

// Close releases the mount.
func (v *View) Close() error { return errors.Join(v.Mount.Close(), v.originals.Close()) }

// mountFUSE returns a mount that is attached nowhere, and the descriptor that receives its requests.
func mountFUSE() (_ *os.File, _ int, err error) {
	device, err := unix.Open(fuseDevice, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, 0, &fs.PathError{Op: "open", Path: fuseDevice, Err: err}
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, unix.Close(device))
		}
	}()

	config, err := unix.Fsopen("fuse", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, 0, os.NewSyscallError("fsopen", err)
	}
	defer unix.Close(config) //nolint:errcheck // nothing is written
	for key, value := range map[string]string{
		"fd":       strconv.Itoa(device),
		"rootmode": strconv.FormatInt(unix.S_IFDIR, 8),
		"user_id":  strconv.Itoa(os.Geteuid()),
		"group_id": strconv.Itoa(os.Getegid()),
	} {
		if err := unix.FsconfigSetString(config, key, value); err != nil {
			return nil, 0, os.NewSyscallError("fsconfig "+key, err)
		}
	}
	if err := unix.FsconfigCreate(config); err != nil {
		return nil, 0, os.NewSyscallError("fsconfig", err)
	}

	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOSUID)
	if err != nil {
		return nil, 0, os.NewSyscallError("fsmount", err)
	}
	return os.NewFile(uintptr(mount), "view"), device, nil
}
