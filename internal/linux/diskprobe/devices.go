package diskprobe

import (
	"errors"
	"os"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// A Device is a block device as sysfs describes it.
type Device struct {
	Path   string // in /dev
	Number uint64
	Whole  uint64 // the disk that a partition is on; otherwise Number
	Size   int64  // bytes
	// Model, Rotational and Physical are those of the whole disk. Loop, RAM, md and device-mapper
	// devices are not Physical.
	Model                string
	Rotational, Physical bool
}

// Devices returns the host's disks and partitions, sorted by name and without empty drives. Unlike
// [Inventory.Disks] it opens none of them.
func Devices() ([]Device, error) {
	if _, err := os.Stat("/sys/class/block"); err != nil {
		return nil, err
	}
	var devices []Device
	for _, number := range deviceNumbers("/sys/class/block/*") {
		whole := blockdev.Whole(number)
		size := deviceSize(number)
		if size == 0 || attribute(whole, "hidden") == "1" {
			continue
		}
		_, err := os.Stat(sysfs(whole) + "/device")
		devices = append(devices, Device{
			Path:       "/dev/" + deviceName(number),
			Number:     number,
			Whole:      whole,
			Size:       size,
			Model:      attribute(whole, "device/model"),
			Rotational: attribute(whole, "queue/rotational") == "1",
			Physical:   err == nil,
		})
	}
	return devices, nil
}

// StableIDs returns a function that identifies a device independently of its kernel name, of the
// boot and of its content. It reads no data from the device.
func (inv *Inventory) StableIDs() func(Device) (string, error) {
	v := inv.newView()
	return func(d Device) (string, error) {
		switch id := v.describeDevice(d.Whole); {
		case id.Serial == "":
			return "", errors.New("it reports neither a WWID nor a serial number")
		case id.SharedSerial:
			return "", errors.New("another disk reports the same serial number")
		case d.Whole != d.Number:
			return id.Serial + "-at-" + attribute(d.Number, "start"), nil
		default:
			return id.Serial, nil
		}
	}
}
