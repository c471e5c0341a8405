package hoststats

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// Device returns the name of the block device with the given numbers, such as /dev/sda1. It returns
// "" if there is none, as for a filesystem without a backing device.
func (h *Host) Device(major, minor uint32) string {
	numbers := fmt.Sprintf("%d:%d", major, minor)
	link, err := os.Readlink(filepath.Join("/", h.root, "sys/dev/block", numbers))
	if err != nil {
		return ""
	}
	return "/dev/" + filepath.Base(link)
}

// DeviceStats returns the I/O counters since boot of a block device such as /dev/sda1. ok is false
// if there is no such device.
func (h *Host) DeviceStats(name string) (counters cadvisormetrics.Device, ok bool, err error) {
	content, err := os.ReadFile(filepath.Join("/", h.root, "proc/diskstats"))
	if err != nil {
		return cadvisormetrics.Device{}, false, err
	}
	counters, ok = parseDiskstats(content, filepath.Base(name))
	counters.Name = name
	return counters, ok, nil
}

// parseDiskstats finds a device in /proc/diskstats (see the kernel's admin-guide/iostats). The
// fields are major, minor and name; reads, merged reads, sectors read and milliseconds reading; the
// same four for writes; requests in flight, milliseconds busy, and weighted milliseconds.
func parseDiskstats(content []byte, device string) (cadvisormetrics.Device, bool) {
	const nameField = 2
	for line := range bytes.Lines(content) {
		fields := bytes.Fields(line)
		if len(fields) < 14 || string(fields[nameField]) != device {
			continue
		}

		var n [14]uint64
		for i := range n {
			if i == nameField {
				continue
			}
			number, err := strconv.ParseUint(string(fields[i]), 10, 64)
			if err != nil {
				return cadvisormetrics.Device{}, false
			}
			n[i] = number
		}

		const sector = 512
		milliseconds := func(n uint64) time.Duration { return time.Duration(n) * time.Millisecond }
		return cadvisormetrics.Device{
			IO: cgroupfs.DeviceIO{
				Major: uint32(n[0]), Minor: uint32(n[1]),
				Reads: n[3], ReadBytes: n[5] * sector, Writes: n[7], WriteBytes: n[9] * sector,
			},
			Queue: &cadvisormetrics.Queue{
				ReadsMerged: n[4], ReadTime: milliseconds(n[6]), WritesMerged: n[8], WriteTime: milliseconds(n[10]),
				Current: n[11], Busy: milliseconds(n[12]), Weighted: milliseconds(n[13]),
			},
		}, true
	}
	return cadvisormetrics.Device{}, false
}
