package claimdata

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

const (
	// ImageName is the only file in the export or the backup of a raw device.
	ImageName = "volume.img"
	// deviceChunk is the size of one read or write of a device.
	deviceChunk = 1 << 20
)

// A filesystem is the open top directory of a volume.
type filesystem struct {
	dir string
	// mount is nil unless the volume is on a device.
	mount *os.File
	// top is the open directory, or nil; see openPinned.
	top *os.File
}

// pinned returns a path of the top directory that no container can redirect.
func (f filesystem) pinned() string {
	if f.top == nil {
		return f.dir
	}
	return "/proc/self/fd/" + strconv.Itoa(int(f.top.Fd()))
}

func (f filesystem) close() {
	if f.mount != nil {
		f.mount.Close()
	}
	if f.top != nil {
		f.top.Close()
	}
}

// describe returns how messages name a path in the filesystem.
func (f filesystem) describe(path string) string {
	if f.mount == nil {
		return path
	}
	return strings.TrimPrefix(path, f.dir+"/") + " on its disk"
}

// hostDirs returns the directories through which a container may have access to the filesystem's
// files. The mount that openFilesystem creates is in no mount table, so for a device the result is
// the device's other mounts.
func (f filesystem) hostDirs() ([]string, error) {
	if f.mount == nil {
		return []string{f.dir}, nil
	}
	return mountPointsOf(fspath.Real(f.mount.Name()))
}

// mountPointsOf returns the mount points of a device, whose path has no symlinks. It omits the mounts of subPaths.
func mountPointsOf(device string) (dirs []string, _ error) {
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return nil, fmt.Errorf("read the mount table: %w", err)
	}
	roots := map[string][]string{}
	for _, m := range mounts {
		if strings.HasPrefix(m.Source, "/dev/") && fspath.Real(m.Source) == device {
			roots[m.Root] = append(roots[m.Root], m.Mountpoint)
		}
	}
	all := slices.Sorted(maps.Keys(roots))
	for _, root := range all {
		if !slices.ContainsFunc(all, func(other string) bool { return fspath.Below(root, other) }) {
			dirs = append(dirs, roots[root]...)
		}
	}
	return dirs, nil
}

// openFilesystem opens the volume at path. The filesystem of a device is mounted outside the
// directory tree, so the mount disappears when this process exits, even if it is killed. A blank
// device is formatted if format is set, and otherwise appears empty.
func openFilesystem(ctx context.Context, v *Volume, path string, format bool) (filesystem, error) {
	// A container can put a device node in the place of a Path.
	if v.isHostPath() || !isDevice(path) {
		return filesystem{dir: path}, nil
	}
	fsType, err := prepareDevice(ctx, v, path, format)
	if err != nil {
		return filesystem{}, err
	}
	if fsType == "" {
		fsType = "tmpfs"
		path = "none"
	}

	mount, err := mountDetached(path, fsType, false)
	if errors.Is(err, unix.EBUSY) && !format {
		// The volume's pods have it mounted read-only, and a second mount must match.
		mount, err = mountDetached(path, fsType, true)
	}
	if err != nil {
		return filesystem{}, fmt.Errorf("mount %s: %w", path, err)
	}
	return filesystem{dir: "/proc/self/fd/" + strconv.Itoa(int(mount.Fd())), mount: mount}, nil
}

// prepareDevice returns the type of the filesystem on a device. It formats a blank device if format is set, and
// otherwise returns "" for it. What an interrupted format has left counts as blank.
func prepareDevice(ctx context.Context, v *Volume, path string, format bool) (fsType string, _ error) {
	device, err := blockdev.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = device.Close() }() // read-only use; Wipe opens its own descriptor
	content, err := device.Scan()
	if err != nil {
		return "", err
	}
	interrupted, err := v.formatMark.Covers(device)
	isRemains := interrupted && (len(content.Names) == 0 || content.Unfinished)
	switch {
	case err != nil:
		return "", err
	case content.Filesystem() != "" && format:
		return content.Filesystem(), v.formatMark.Remove() // The filesystem is about to get data.
	case content.Filesystem() != "":
		return content.Filesystem(), nil
	case !content.Blank() && !isRemains:
		return "", fmt.Errorf("%s has no filesystem that can be mounted: %s", path, content)
	case !format:
		return "", nil
	}

	if err := v.formatMark.Write(device); err != nil {
		return "", err
	}
	if !content.Blank() {
		if err := device.Wipe(); err != nil {
			return "", err
		}
	}
	fsType = cmp.Or(ptr.Deref(v.pv.Spec.Local.FSType, ""), "ext4")
	if out, err := exec.CommandContext(ctx, "mkfs."+fsType, path).CombinedOutput(); err != nil {
		return "", fmt.Errorf("format %s: %w: %s", path, err, bytes.TrimSpace(out))
	}
	return fsType, v.formatMark.Remove()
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

// openDevice opens a device and returns its size in bytes. The file's offset is then at its end.
func openDevice(path string, flags int) (device *os.File, size int64, err error) {
	device, err = os.OpenFile(path, flags, 0)
	if err != nil {
		return nil, 0, err
	}
	size, err = device.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, 0, errors.Join(err, device.Close())
	}
	return device, size, nil
}

func (s *Session) readDevice(ctx context.Context, v *Volume, path string, w *Writer, top string) error {
	device, size, err := openDevice(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer device.Close()
	s.progress.Begin(v.Claim, size)
	return w.WriteFile(ctx, &tar.Header{
		Typeflag: tar.TypeReg,
		Name:     top + "/" + ImageName,
		Mode:     0o600,
		Size:     size,
		ModTime:  time.Now(),
	}, device)
}

// checkDevice returns an error unless that many bytes can be written to a raw device. It reports
// whether they would overwrite data. Unless scan is set, it assumes so without reading the device.
func (s *Session) checkDevice(ctx context.Context, v *Volume, path string, bytes int64, scan bool) (hasData bool, _ error) {
	device, size, err := openDevice(path, os.O_RDONLY|os.O_EXCL)
	if err != nil {
		return false, err
	}
	defer device.Close()
	if bytes > size {
		return false, fmt.Errorf("the data has %d bytes, and %s only %d: use a larger disk", bytes, path, size)
	}
	if !scan {
		return true, nil
	}

	s.progress.Begin(v.Claim+" (checking that it is blank)", bytes)
	err = s.eachChunk(ctx, io.NewSectionReader(device, 0, bytes), bytes, func(chunk []byte, _ int64) error {
		if !isZero(chunk) {
			return ErrHasData
		}
		return nil
	})
	if errors.Is(err, ErrHasData) {
		return true, nil
	}
	return false, err
}

// writeDevice writes an image to a raw device. There is no place to stage it, so a failure leaves
// the device partly written, which a rawWrite records. mayOverwrite is false if the device must be
// checked for data first.
func (s *Session) writeDevice(ctx context.Context, v *Volume, devicePath string, from Stream, mayOverwrite bool) error {
	h, err := from.Next()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	hasImage := err == nil && path.Clean(h.Name) == ImageName && h.FileInfo().Mode().IsRegular()
	if !hasImage {
		return fmt.Errorf("the claim is a raw device, so the archive must contain only the file %s", ImageName)
	}
	if h.Size == 0 {
		return fmt.Errorf("%s in the archive is empty", ImageName)
	}

	hasData, err := s.checkDevice(ctx, v, devicePath, h.Size, !mayOverwrite)
	if err != nil {
		return err
	}
	if hasData && !mayOverwrite {
		return ErrHasData
	}

	device, size, err := openDevice(devicePath, os.O_RDWR|os.O_EXCL)
	if err != nil {
		return err
	}
	defer device.Close()
	s.progress.Begin(v.Claim, h.Size)
	hasBegun := false
	err = s.eachChunk(ctx, from, h.Size, func(chunk []byte, offset int64) error {
		if !hasBegun {
			if err := s.beginRawWrite(v, chunk); err != nil {
				return err
			}
			hasBegun = true
		}
		_, err := device.WriteAt(chunk, offset)
		return err
	})
	if err == nil {
		err = checkEnded(from)
	}

	if err == nil {
		err = device.Sync()
	}
	switch {
	case err != nil && !hasBegun:
		return fmt.Errorf("%w; the volume is unchanged", err)
	case err != nil:
		return fmt.Errorf("%s is partly written: %w; no pod gets it until a restore or an import with --overwrite succeeds", devicePath, err)
	}

	if _, err := s.endRawWrite(v.Path); err != nil {
		return err
	}
	if rest := size - h.Size; rest > 0 {
		s.progress.Step(fmt.Sprintf("%s: %s is smaller than the device, whose last %sB are left unchanged", v.Claim, ImageName, units.Size(rest)))
	}
	return nil
}

// checkEnded returns an error unless a stream ends after the image of a raw device.
func checkEnded(from Stream) error {
	_, err := from.Next()
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return err
	default:
		return fmt.Errorf("the archive does not end after %s", ImageName)
	}
}

// eachChunk reads size bytes, and passes them to use piece by piece.
func (s *Session) eachChunk(ctx context.Context, r io.Reader, size int64, use func(chunk []byte, offset int64) error) error {
	buf := make([]byte, deviceChunk)
	for offset := int64(0); offset < size; offset += deviceChunk {
		chunk := buf[:min(deviceChunk, size-offset)]
		if _, err := io.ReadFull(r, chunk); err != nil {
			return err
		}
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := use(chunk, offset); err != nil {
			return err
		}
		s.advance(int64(len(chunk)))
	}
	return nil
}
