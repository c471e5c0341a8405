package diskprobe

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// address returns the [Identity.Address] and the [Identity.Bus] of a whole disk. Either may be empty.
func address(disk uint64) (_, bus string) {
	if status := loopStatus(disk); status != nil {
		// The driver reports these also where the file is not visible. The inode number is unique only within
		// a filesystem, and the name is truncated.
		return fmt.Sprintf("loop-%s-inode-%d+%d", escape(unix.ByteSliceToString(status.File_name[:])), status.Inode, status.Offset), ""
	}
	if name := attribute(disk, "dm/name"); name != "" {
		return "dm-" + escape(name), ""
	}
	dir, err := filepath.EvalSymlinks(sysfs(disk))
	if err != nil {
		return "", ""
	}
	return busAddress("/sys/devices", dir), usbBus(dir)
}

// usbBus returns the major USB version of the root hub above a directory in sysfs, as in "usb3", or "". The number
// in the hub's name depends on the order of probing.
func usbBus(dir string) string {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if !usbRootHub.MatchString(filepath.Base(dir)) {
			continue
		}
		if major, _, ok := strings.Cut(readLine(filepath.Join(dir, "version")), "."); ok {
			return "usb" + major
		}
	}
	return ""
}

// These match the names of directories in /sys/devices.
var (
	pciFunction = regexp.MustCompile(`^[0-9a-f]{4,}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]$`)
	ataPort     = regexp.MustCompile(`^ata\d+$`)
	scsiHost    = regexp.MustCompile(`^host\d+$`)
	scsiUnit    = regexp.MustCompile(`^\d+:(\d+:\d+:\d+)$`)
	usbRootHub  = regexp.MustCompile(`^usb\d+$`)
	usbPort     = regexp.MustCompile(`^\d+-([\d.]+:\d+\.\d+)$`)
	// The kernel numbers these in the order of probing, and their parents or children have the position.
	unplaced = regexp.MustCompile(`^(block|nvme\d*|virtio\d+|usb\d+|\d+-[\d.]+|target[\d:]+)$`)
	// Below these, the order of discovery decides even the position.
	unaddressed = regexp.MustCompile(`^(virtual|mmc_host|session\d+|r?port-[\d:-]+)$`)
)

// busAddress returns the position of a disk on its buses, much as /dev/disk/by-path names it, or "". disk is its
// directory below devices, which is /sys/devices. It needs no udev, whose database a container cannot see.
func busAddress(devices, disk string) string {
	path, ok := strings.CutPrefix(filepath.Dir(disk), devices+"/")
	if !ok {
		return ""
	}
	var parts []string
	dir := devices
	for name := range strings.SplitSeq(path, "/") {
		parent := dir
		dir = filepath.Join(dir, name)
		switch {
		case unaddressed.MatchString(name):
			return ""
		case unplaced.MatchString(name):
			// It adds nothing to the position.
		case pciFunction.MatchString(name):
			parts = []string{"pci", name} // it is unique without its bridges
		case ataPort.MatchString(name):
			parts = append(parts, "ata", readLine(filepath.Join(dir, "ata_port", name, "port_no")))
		case scsiHost.MatchString(name):
			parts = append(parts, "scsi", fmt.Sprint(hostIndex(parent, name)))
		case scsiUnit.MatchString(name):
			parts = append(parts, scsiUnit.FindStringSubmatch(name)[1])
		case usbPort.MatchString(name):
			parts = append(parts, "usb", usbPort.FindStringSubmatch(name)[1])
		default:
			parts = append(parts, escape(name))
		}
	}
	if namespace := readLine(filepath.Join(disk, "nsid")); namespace != "" {
		parts = append(parts, "nvme", namespace)
	}
	return strings.Join(parts, "-")
}

// hostIndex returns how many SCSI hosts of a controller precede the given one.
func hostIndex(controller, host string) int {
	hosts, _ := filepath.Glob(filepath.Join(controller, "host[0-9]*")) // the pattern is well-formed
	return len(slices.DeleteFunc(hosts, func(path string) bool {
		other := filepath.Base(path)
		return len(other) > len(host) || len(other) == len(host) && other >= host
	}))
}
