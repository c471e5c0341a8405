package blockdev

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// ErrNoDevice is matched by Open's error for a path that is not a block device.
var ErrNoDevice = errors.New("not a block device")

// A Device is a block device that is open for reading. The kernel does not reuse its number while
// it is open.
type Device struct {
	// Path has its links resolved. It may refer to another device after this device is removed.
	Path     string
	Number   uint64 // encoded as in stat(2)
	Size     int64  // bytes
	ReadOnly bool   // the kernel rejects writes

	file *os.File
}

// Open opens the device at path, following links.
func Open(path string) (*Device, error) {
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(real)
	if err != nil {
		return nil, err
	}
	if info.Mode().Type() != os.ModeDevice { // opening anything else could block forever
		return nil, fmt.Errorf("%s is %w", path, ErrNoDevice)
	}

	file, err := os.OpenFile(real, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	d := &Device{Path: real, file: file}
	if err := d.readProperties(); err != nil {
		return nil, errors.Join(fmt.Errorf("inspect %s: %w", path, err), file.Close())
	}
	return d, nil
}

func (d *Device) readProperties() error {
	var stat unix.Stat_t
	if err := unix.Fstat(int(d.file.Fd()), &stat); err != nil {
		return err
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFBLK {
		return ErrNoDevice
	}
	d.Number = stat.Rdev
	size, err := d.file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	d.Size = size
	readOnly, err := unix.IoctlGetInt(int(d.file.Fd()), unix.BLKROGET)
	d.ReadOnly = readOnly != 0
	return err
}

// Close closes the device.
func (d *Device) Close() error { return d.file.Close() }

// Scan returns the content of the device.
func (d *Device) Scan() (Content, error) {
	content, err := Scan(d.file, d.Size)
	if err != nil {
		return Content{}, fmt.Errorf("scan %s: %w", d.Path, err)
	}
	return content, nil
}

// Busy returns an error that names the users of the device if it cannot be opened exclusively: it
// or a partition is mounted in any namespace, is a member of another device, or is being formatted.
func (d *Device) Busy() error {
	file, err := d.openExclusive(os.O_RDONLY)
	if err == nil {
		return file.Close()
	}
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("%s is in use%s", d.Path, d.users())
	}
	return err
}

// openExclusive opens the device again with O_EXCL.
func (d *Device) openExclusive(flags int) (*os.File, error) {
	file, err := os.OpenFile(d.Path, flags|unix.O_EXCL, 0)
	if err != nil {
		return nil, err
	}
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if stat.Rdev != d.Number {
		return nil, errors.Join(fmt.Errorf("%s has become another device", d.Path), file.Close())
	}
	return file, nil
}

// users describes the visible users of the device.
func (d *Device) users() string {
	var users []string
	infos, _ := mounttable.Read(nil) // best effort: only the message depends on it
	for _, info := range infos {
		if info.Source == d.Path || unix.Mkdev(uint32(info.Major), uint32(info.Minor)) == d.Number {
			users = append(users, "mounted on "+info.Mountpoint)
		}
	}

	for _, dir := range []string{"holders", "*/holders"} { // including those of its partitions
		holders, _ := filepath.Glob(filepath.Join(d.sysfs(), dir, "*"))
		for _, holder := range holders {
			users = append(users, "part of "+filepath.Base(holder))
		}
	}

	swaps, _ := os.ReadFile("/proc/swaps") // absent on a kernel without swap support
	namesDevice := func(line string) bool {
		return strings.HasPrefix(line, d.Path+" ") || strings.HasPrefix(line, d.Path+"\t")
	}
	if slices.ContainsFunc(strings.Split(string(swaps), "\n"), namesDevice) {
		users = append(users, "swapped to")
	}
	if len(users) == 0 {
		return " by another program"
	}
	return ": " + strings.Join(users, ", ")
}

// sysfs returns the device's sysfs directory.
func (d *Device) sysfs() string { return sysfs(d.Number) }

func sysfs(number uint64) string {
	return fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(number), unix.Minor(number))
}

// Whole returns the number of the disk that a partition belongs to, or number itself for any other
// device.
func Whole(number uint64) uint64 {
	dir, err := filepath.EvalSymlinks(sysfs(number))
	if err != nil {
		return number
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err != nil {
		return number
	}
	text, err := os.ReadFile(filepath.Join(filepath.Dir(dir), "dev"))
	if err != nil {
		return number
	}
	var major, minor uint32
	if _, err := fmt.Sscanf(string(text), "%d:%d", &major, &minor); err != nil {
		return number
	}
	return unix.Mkdev(major, minor)
}

// Overlap reports whether two devices have bytes in common.
func Overlap(a, b uint64) bool {
	return a == b || Whole(a) == b || a == Whole(b)
}

// Wipe zeroes the first and the last MiB, which removes all signatures. The caller must know that
// the device contains no valuable data. It fails if the device is in use.
func (d *Device) Wipe() (err error) {
	file, err := d.openExclusive(os.O_WRONLY)
	if err != nil {
		return fmt.Errorf("wipe %s: %w", d.Path, err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	zeros := make([]byte, min(Edge, d.Size))
	for _, offset := range []int64{0, d.Size - int64(len(zeros))} {
		if _, err := file.WriteAt(zeros, offset); err != nil {
			return fmt.Errorf("wipe %s: %w", d.Path, err)
		}
	}
	return file.Sync()
}

// An Identity identifies a device across restarts of the process, and across reboots if the device
// has a serial number.
type Identity struct {
	Size int64 `json:"size"` // bytes
	// Boot is the kernel's boot ID. Number and Sequence are valid only within that boot.
	Boot string `json:"boot"`
	// Number is the device number, encoded as in stat(2).
	Number uint64 `json:"number"`
	// Sequence is the kernel's diskseq, which is unique to one attachment of a medium.
	Sequence string `json:"sequence,omitempty"`
	// Serial is the WWID or the serial number of the whole disk.
	Serial string `json:"serial,omitempty"`
	// Start is the first sector of a partition. It is empty for a whole disk.
	Start string `json:"start,omitempty"`
}

// Identity returns the identity of the device.
func (d *Device) Identity() Identity {
	id := Identify(d.Number)
	id.Size = d.Size
	return id
}

// Identify returns the identity of the device with the given number, without its size. It reads
// sysfs and does not open the device.
func Identify(number uint64) Identity {
	dir, err := filepath.EvalSymlinks(sysfs(number))
	if err != nil {
		dir = sysfs(number)
	}
	id := Identity{Boot: readLine("/proc/sys/kernel/random/boot_id"), Number: number}
	disk := dir
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		id.Start = readLine(filepath.Join(dir, "start"))
		disk = filepath.Dir(dir)
	}

	id.Sequence = readLine(filepath.Join(disk, "diskseq"))
	for _, name := range []string{"wwid", "device/wwid", "serial", "device/serial"} {
		if id.Serial == "" {
			id.Serial = readLine(filepath.Join(disk, name))
		}
	}
	return id
}

// Same reports whether two identities provably belong to the same device.
func (a Identity) Same(b Identity) bool {
	if a.Size != b.Size || a.Start != b.Start || a.Serial != b.Serial {
		return false
	}
	sameBoot := a.Boot != "" && a.Boot == b.Boot
	sameAttachment := a.Number == b.Number && a.Sequence != "" && a.Sequence == b.Sequence
	return (sameBoot && sameAttachment) || a.Serial != ""
}

// readLine returns the content of a one-line file, or "" if it cannot be read.
func readLine(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}
