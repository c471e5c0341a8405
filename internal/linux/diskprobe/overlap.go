package diskprobe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
)

// Hardware describes what a volume's device is built on. Unlike an Identity it is never stored: it
// only serves to compare volumes that are present at the same time.
type Hardware struct {
	// WWID and SerialNumber are those of the whole disk, if it reports them.
	WWID, SerialNumber string
	// Lower are the devices beneath a device-mapper, md or loop device, and their whole disks.
	Lower []uint64
}

// Overlaps reports whether two entries share storage. In addition to the cases of
// [Identity.Overlaps], one may be stacked on the other, or both may be paths to one disk.
func (e Entry) Overlaps(other Entry) bool {
	a := e.Identity
	b := other.Identity
	isStacked := slices.Contains(e.Hardware.Lower, b.Device) || slices.Contains(other.Hardware.Lower, a.Device)
	return a.Overlaps(b) || isStacked || e.secondPathOf(other)
}

// secondPathOf reports whether two devices lead to the same sectors of one disk. Equal serial
// numbers mean one disk unless the WWIDs differ, as they do for the namespaces of an NVMe drive.
func (e Entry) secondPathOf(other Entry) bool {
	bothFilesystems := e.Kind == Filesystem && other.Kind == Filesystem
	if bothFilesystems && !agree(e.Identity.FilesystemUUID, other.Identity.FilesystemUUID) {
		return false // two filesystems cannot occupy the same sectors
	}
	a := e.Hardware
	b := other.Hardware
	sameSerial := agree(a.SerialNumber, b.SerialNumber) && !conflict(a.WWID, b.WWID)
	sameDisk := agree(a.WWID, b.WWID) || sameSerial
	return sameDisk && e.Identity.Device != other.Identity.Device && !conflict(e.Identity.Start, other.Identity.Start)
}

// Ambiguous reports whether two devices have the same serial number but cannot be confirmed to be
// one disk: only one of them has a WWID, or neither has and their sizes differ.
func (e Entry) Ambiguous(other Entry) bool {
	if e.Kind != Block || other.Kind != Block || !e.secondPathOf(other) {
		return false
	}
	if e.Hardware.WWID != other.Hardware.WWID {
		return true
	}

	sizesDiffer := e.Identity.Start == other.Identity.Start && e.Size != other.Size
	return e.Hardware.WWID == "" && sizesDiffer
}

func describeHardware(number uint64) Hardware {
	if number == 0 {
		return Hardware{}
	}
	disk := blockdev.Whole(number)
	h := Hardware{
		WWID:         cmp.Or(attribute(disk, "wwid"), attribute(disk, "device/wwid")),
		SerialNumber: cmp.Or(attribute(disk, "serial"), attribute(disk, "device/serial")),
		Lower:        lowerDevices(disk),
	}
	const vpdHeader = 4 // bytes before the serial number in the SCSI page 0x80
	if page, _ := os.ReadFile(sysfs(disk) + "/device/vpd_pg80"); h.SerialNumber == "" && len(page) > vpdHeader {
		h.SerialNumber = strings.Trim(string(page[vpdHeader:]), " \x00")
	}
	return h
}

func lowerDevices(disk uint64) []uint64 {
	members := deviceNumbers(sysfs(disk) + "/slaves/*")
	if status := loopStatus(disk); status != nil && status.Rdevice != 0 {
		members = append(members, status.Rdevice)
	}
	var lower []uint64
	for _, member := range members {
		whole := blockdev.Whole(member)
		lower = append(lower, member, whole)
		lower = append(lower, lowerDevices(whole)...)
	}
	return lower
}

// Attached reports whether the host has a disk with the serial number or WWID in id.
func (inv *Inventory) Attached(id Identity) bool {
	return id.Serial != "" && inv.lastView.Load().serials()[id.Serial] > 0
}

// Locate returns the storage that path leads to, for use with [Entry.Overlaps] only. Unlike
// Inspect it follows all links, accepts any directory or file, and does not open the volume. A
// path that does not exist is located where it would be created.
//
// If onHost is set and the host's mount namespace is visible, path is resolved there.
func (inv *Inventory) Locate(ctx context.Context, path string, onHost bool) Entry {
	v := inv.lastView.Load()
	e, err := fscall.Do(ctx, &inv.calls, "locate "+path, inv.timeout, func() (Entry, error) {
		return v.locate(filepath.Clean(path), onHost && v.hostMounts() != nil)
	})
	if err != nil {
		e = Entry{Err: fmt.Errorf("locate %q: %w", path, err)}
	}
	e.Name = filepath.Base(path)
	e.Path = path
	return e
}

func (v *view) locate(path string, onHost bool) (Entry, error) {
	file, err := resolve(path, onHost)
	if parent := filepath.Dir(path); errors.Is(err, fs.ErrNotExist) && parent != path {
		e, err := v.locate(parent, onHost)
		e.Identity.Root = filepath.Join(e.Identity.Root, escape(filepath.Base(path)))
		return e, err
	}
	if err != nil {
		return Entry{}, err
	}
	defer file.Close()

	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil {
		return Entry{}, err
	}
	if stat.Mode&unix.S_IFMT == unix.S_IFBLK {
		return Entry{
			Kind:     Block,
			Size:     deviceSize(stat.Rdev),
			Identity: v.describeDevice(stat.Rdev),
			Hardware: describeHardware(stat.Rdev),
		}, nil
	}

	table, err := v.liveMounts.get()
	if err != nil {
		return Entry{}, err
	}
	if onHost {
		table = v.hostMounts()
	}

	mountID, err := mounttree.MountID(file)
	if err != nil {
		return Entry{}, err
	}
	resolved, err := os.Readlink(fmt.Sprint("/proc/self/fd/", file.Fd()))
	if err != nil {
		return Entry{}, err
	}

	m := table.byID[mountID]
	if m == nil {
		return Entry{}, errors.New("its mount is not in the mount table")
	}
	var id Identity
	if device := m.device(); device != 0 {
		id = v.describeDevice(device)
	}

	id.Kind = Filesystem
	id.Superblock = m.superblock
	id.Root = escape(filepath.Join(m.root, strings.TrimPrefix(resolved, m.point)))
	return Entry{Kind: Filesystem, Identity: id, Hardware: describeHardware(id.Device)}, nil
}

// resolve returns an O_PATH descriptor of path, which is in the root of process 1 if onHost is set.
func resolve(path string, onHost bool) (*os.File, error) {
	if !onHost {
		return os.OpenFile(path, unix.O_PATH, 0)
	}
	root, err := os.OpenFile("/proc/1/root", unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	fd, err := unix.Openat2(int(root.Fd()), path, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}
