package claimdata

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

const (
	// imageName is the only file in the export of a raw device.
	imageName = "volume.img"
	// deviceChunk is the size of one read or write of a device.
	deviceChunk = 1 << 20
)

// withFilesystem calls use with the top directory of the volume at path. The filesystem of a device
// is mounted outside the directory tree, so the mount ends with this process however that ends. A
// blank device is formatted if format is set, and otherwise appears empty.
func withFilesystem(ctx context.Context, v *Volume, path string, format bool, use func(dir string) error) error {
	if !isDevice(path) {
		return use(path)
	}
	device, err := blockdev.Open(path)
	if err != nil {
		return err
	}
	content, err := device.Scan()
	if err := errors.Join(err, device.Close()); err != nil {
		return err
	}
	fsType := content.Filesystem()
	switch {
	case content.Blank() && format:
		if fsType = "ext4"; v.pv.Spec.Local != nil {
			fsType = cmp.Or(ptr.Deref(v.pv.Spec.Local.FSType, ""), fsType)
		}
		if out, err := exec.CommandContext(ctx, "mkfs."+fsType, path).CombinedOutput(); err != nil {
			return fmt.Errorf("format %s: %w: %s", path, err, bytes.TrimSpace(out))
		}
	case content.Blank():
		fsType, path = "tmpfs", "none"
	case fsType == "":
		return fmt.Errorf("%s has no filesystem that can be mounted: %s", path, content)
	}
	mount, err := mountDetached(path, fsType, false)
	if errors.Is(err, unix.EBUSY) && !format { // its pods have it mounted read-only
		mount, err = mountDetached(path, fsType, true)
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", path, err)
	}
	defer mount.Close()
	return use("/proc/self/fd/" + strconv.Itoa(int(mount.Fd())))
}

// mountDetached mounts a filesystem, or shares it if it is mounted already, until the result is closed.
func mountDetached(device, fsType string, readOnly bool) (*os.File, error) {
	fd, err := unix.Fsopen(fsType, unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("fsopen", err)
	}
	defer os.NewFile(uintptr(fd), fsType).Close()
	err = unix.FsconfigSetString(fd, "source", device)
	if err == nil && readOnly {
		err = unix.FsconfigSetFlag(fd, "ro")
	}
	if err == nil {
		err = unix.FsconfigCreate(fd)
	}
	if err != nil {
		return nil, os.NewSyscallError("fsconfig", err)
	}
	mount, err := unix.Fsmount(fd, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("fsmount", err)
	}
	return os.NewFile(uintptr(mount), device), nil
}

func openDevice(path string, flags int) (device *os.File, size int64, err error) {
	if device, err = os.OpenFile(path, flags, 0); err != nil {
		return nil, 0, err
	}
	if size, err = device.Seek(0, io.SeekEnd); err != nil {
		return nil, 0, errors.Join(err, device.Close())
	}
	return device, size, nil
}

func (n *Node) writeDevice(ctx context.Context, v *Volume, path string, w *treetar.Writer, top string) error {
	device, size, err := openDevice(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer device.Close()
	n.Progress.Begin(v.Claim, size)
	return w.WriteFile(ctx, &tar.Header{Typeflag: tar.TypeReg, Name: top + "/" + imageName, Mode: 0o600, Size: size, ModTime: time.Now()}, device)
}

// loadDevice writes an image to a raw device. There is no place to stage it, so a failure leaves
// the device partly written.
func (n *Node) loadDevice(ctx context.Context, v *Volume, devicePath string, from treetar.Stream, overwrite bool) error {
	device, size, err := openDevice(devicePath, os.O_RDWR|os.O_EXCL)
	if err != nil {
		return err
	}
	defer device.Close()
	h, err := from.Next()
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return err
	case err != nil || path.Clean(h.Name) != imageName || !h.FileInfo().Mode().IsRegular():
		return fmt.Errorf("the claim is a raw device, so the archive must hold only the file %s", imageName)
	case h.Size > size:
		return fmt.Errorf("the data has %d bytes, and %s only %d: use a larger disk", h.Size, devicePath, size)
	}
	if !overwrite {
		n.Progress.Begin(v.Claim+" (checking that it is blank)", h.Size)
		err := n.eachChunk(ctx, io.NewSectionReader(device, 0, h.Size), h.Size, func(chunk []byte, _ int64) error {
			if slices.ContainsFunc(chunk, func(b byte) bool { return b != 0 }) {
				return ErrHasData
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	n.Progress.Begin(v.Claim, h.Size)
	err = n.eachChunk(ctx, from, h.Size, func(chunk []byte, offset int64) error {
		_, err := device.WriteAt(chunk, offset)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s is partly written: %w", devicePath, err)
	}
	if _, err := from.Next(); !errors.Is(err, io.EOF) {
		return errors.Join(fmt.Errorf("%s is written, but the archive does not end after %s", devicePath, imageName), err)
	}
	return device.Sync()
}

// eachChunk reads size bytes, and passes them to use piece by piece.
func (n *Node) eachChunk(ctx context.Context, r io.Reader, size int64, use func(chunk []byte, offset int64) error) error {
	buf := make([]byte, deviceChunk)
	for offset := int64(0); offset < size; offset += deviceChunk {
		chunk := buf[:min(deviceChunk, size-offset)]
		if _, err := io.ReadFull(r, chunk); err != nil {
			return err
		}
		if err := errors.Join(context.Cause(ctx), use(chunk, offset)); err != nil {
			return err
		}
		n.Progress.Add(int64(len(chunk)))
	}
	return nil
}
