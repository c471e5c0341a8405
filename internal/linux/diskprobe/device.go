package diskprobe

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// readFlags open a device without the page cache, and without waiting for a medium.
const readFlags = unix.O_RDONLY | unix.O_DIRECT | unix.O_NONBLOCK

// openDevice opens the block device that ref refers to.
func (v *view) openDevice(ref *os.File) (*handle, error) {
	file, err := reopen(ref, readFlags)
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("open the device (that needs root, and a container must be privileged): %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("open the device: %w", err)
	}
	id, err := v.identifyDevice(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	readOnly, err := unix.IoctlGetUint32(int(file.Fd()), unix.BLKROGET)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &handle{file: file, id: id, readOnly: readOnly != 0}, nil
}

func (v *view) identifyDevice(file *os.File) (Identity, error) {
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil {
		return Identity{}, err
	}
	size, err := v.readableSize(file, stat.Rdev)
	if err != nil {
		return Identity{}, err
	}

	id := v.describeDevice(stat.Rdev)
	id.Size = size
	id.Address, id.Bus = address(blockdev.Whole(stat.Rdev))
	if !id.hasUniqueSerial() {
		id.HasData, err = readCached(v.media, stat.Rdev, "head", func() (bool, error) { return beginsWithData(file, size) })
		if err != nil {
			return Identity{}, err
		}
	}
	id.FilesystemUUID, err = readCached(v.media, stat.Rdev, "filesystem UUID", func() (string, error) {
		return blockdev.FilesystemUUID(blockdev.DirectReader{File: file}, size)
	})
	if err != nil {
		return Identity{}, err
	}
	v.markSharedUUIDs(&id, id.FilesystemUUID)
	return id, nil
}

// beginsWithData reports whether a device has anything but zeros where most formats have their header.
func beginsWithData(file *os.File, size int64) (bool, error) {
	const headSize = 128 << 10
	head := make([]byte, min(headSize, size))
	_, err := blockdev.DirectReader{File: file}.ReadAt(head, 0)
	return slices.Max(head) != 0, err
}

// readableSize returns the size of a device in bytes. It reads the last byte, because a failed disk
// continues to report its size.
func (v *view) readableSize(file *os.File, number uint64) (int64, error) {
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	if size == 0 {
		return 0, ErrNoCapacity
	}
	return readCached(v.media, number, "size", func() (int64, error) {
		_, err := blockdev.DirectReader{File: file}.ReadAt(make([]byte, 1), size-1)
		return size, err
	})
}

// backingDevice describes the device under a filesystem, once for all its mounts. It returns an
// error if the device has failed, which the filesystem's caches can hide for a long time.
func (v *view) backingDevice(number uint64) (Identity, error) {
	if number == 0 {
		return Identity{}, nil
	}
	once, _ := v.backing.LoadOrStore(number, sync.OnceValues(func() (Identity, error) {
		if file := openNumber(number); file != nil {
			defer file.Close()
			if _, err := v.readableSize(file, number); err != nil {
				return Identity{}, err
			}
		}
		id := v.describeDevice(number)
		if id.hasUniqueSerial() {
			return id, nil
		}
		if uuid := v.filesystemUUID(number); uuid != "" {
			id.Address, id.Bus = address(blockdev.Whole(number)) // It stands in for the UUID if that is ever copied.
			v.markSharedUUIDs(&id, uuid)
		}
		return id, nil
	}))
	return once.(func() (Identity, error))()
}

// describeDevice returns the fields of an identity that do not depend on the device's content.
func (v *view) describeDevice(number uint64) Identity {
	fromSysfs := blockdev.Identify(number)
	disk := blockdev.Whole(number)
	name := deviceName(disk)
	id := Identity{
		Kind:     Block,
		Boot:     v.boot,
		Device:   number,
		Sequence: sequence(disk),
		Start:    fromSysfs.Start,
		Volatile: strings.HasPrefix(name, "zram") || strings.HasPrefix(name, "ram"),
	}
	switch {
	case fromSysfs.Serial != "":
		id.Serial = fromSysfs.Serial
		id.SharedSerial = v.serials()[fromSysfs.Serial] > 1
	case strings.HasPrefix(name, "loop"):
		id.Serial = loopSerial(disk)
	default:
		id.Serial = cmp.Or(attribute(disk, "dm/uuid"), attribute(disk, "md/uuid"))
	}

	id.Serial = strings.ToValidUTF8(id.Serial, "?") // it must survive a JSON round trip

	if disk != number {
		id.Disk = disk
		id.PartitionUUID = v.partitionUUID(number)
	}
	return id
}

// sequence returns a value that is unique to one attachment of a disk within a boot.
func sequence(disk uint64) string {
	seq := attribute(disk, "diskseq")
	// Before Linux 5.15 there is no diskseq, but each attachment has a new sysfs directory.
	if stat := new(unix.Stat_t); seq == "" && unix.Stat(sysfs(disk), stat) == nil {
		return fmt.Sprint("sysfs-", stat.Ino)
	}
	return seq
}

// loopSerial identifies the backing file of a loop device, or returns "" if the file is not
// visible. The inode number is not sufficient: a new file often reuses that of the one it replaces.
func loopSerial(number uint64) string {
	status := loopStatus(number)
	var stat unix.Statx_t
	path := attribute(number, "loop/backing_file")
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &stat)
	isBackingFile := err == nil && status != nil && stat.Ino == status.Inode
	hasBirthTime := stat.Mask&unix.STATX_BTIME != 0
	if !isBackingFile || !hasBirthTime {
		return ""
	}
	return fmt.Sprintf("loop-%d-%d.%09d+%d", stat.Ino, stat.Btime.Sec, stat.Btime.Nsec, status.Offset)
}

// loopStatus returns nil unless number is an attached loop device that can be opened.
func loopStatus(number uint64) *unix.LoopInfo64 {
	if attribute(number, "loop/backing_file") == "" {
		return nil
	}
	file := openNumber(number)
	if file == nil {
		return nil
	}
	defer file.Close()
	status, err := unix.IoctlLoopGetStatus64(int(file.Fd()))
	if err != nil {
		return nil
	}
	return status
}

// loopsByDevice returns the names of the loop devices that are backed by other devices, keyed by
// the backing device's number. The upstream kubelet pins a pod's raw block volume this way.
func loopsByDevice() map[uint64]string {
	loops := map[uint64]string{}
	for _, number := range deviceNumbers("/sys/block/loop*") {
		if status := loopStatus(number); status != nil && status.Rdevice != 0 {
			loops[status.Rdevice] = deviceName(number)
		}
	}
	return loops
}

// countSerials returns how many disks report each serial number.
func countSerials() map[string]int {
	counts := map[string]int{}
	for _, number := range deviceNumbers("/sys/block/*") {
		// A hidden device is one path of a multipath NVMe namespace, and not another disk.
		if attribute(number, "hidden") != "1" {
			counts[blockdev.Identify(number).Serial]++
		}
	}
	return counts
}

// openNumber opens a device by its node in /dev. It returns nil where that is not
// possible, as in a container without privileges.
func openNumber(number uint64) *os.File {
	path := "/dev/" + deviceName(number)
	var stat unix.Stat_t
	isBlockDevice := unix.Stat(path, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFBLK
	if !isBlockDevice || stat.Rdev != number {
		return nil
	}
	file, _ := os.OpenFile(path, readFlags, 0)
	return file
}

func sysfs(number uint64) string {
	return fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(number), unix.Minor(number))
}

// deviceName returns the kernel's name of a device, which is its path below /dev.
func deviceName(number uint64) string {
	target, _ := os.Readlink(sysfs(number))
	return strings.ReplaceAll(filepath.Base(target), "!", "/")
}

// deviceSize returns the size in bytes. sysfs counts 512-byte sectors on every device.
func deviceSize(number uint64) int64 {
	sectors, _ := strconv.ParseInt(attribute(number, "size"), 10, 64)
	return sectors * 512
}

// partitions returns the numbers of a disk's partitions.
func partitions(disk uint64) []uint64 {
	sysfsName := strings.ReplaceAll(deviceName(disk), "/", "!")
	return deviceNumbers(filepath.Join(sysfs(disk), sysfsName+"*"))
}

// deviceNumbers returns the numbers of the devices whose sysfs directories match a pattern.
func deviceNumbers(pattern string) []uint64 {
	dirs, _ := filepath.Glob(pattern) // the patterns are well-formed
	var found []uint64
	for _, dir := range dirs {
		if number, ok := parseNumber(readLine(filepath.Join(dir, "dev"))); ok {
			found = append(found, number)
		}
	}
	return found
}

// attribute returns the content of a file in a device's sysfs directory, or "" if it cannot be read.
func attribute(number uint64, name string) string {
	return readLine(filepath.Join(sysfs(number), name))
}

// readLine returns the content of a file of one line, or "" if it cannot be read.
func readLine(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}
