package diskprobe

import (
	"cmp"
	"context"
	"os"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// A DiskState describes the use of a device, as far as the kernel reports it.
type DiskState string

// The states of a device, in order of precedence.
const (
	DiskSystem  DiskState = "system"
	DiskInUse   DiskState = "in use"
	DiskFailed  DiskState = "failed"
	DiskForeign DiskState = "foreign data"
	DiskFree    DiskState = "free"
)

// A Disk is a block device of the host.
type Disk struct {
	Name     string // kernel name, such as sdb1
	Path     string
	Size     int64 // bytes
	Model    string
	Parent   string // the Name of the disk that this is a partition of
	Identity Identity
	State    DiskState
	Reason   string // human-readable explanation of State
}

// Disks returns the host's disks and partitions by name, omitting empty drives and unused loop
// devices. It opens none exclusively, so it does not interfere with their users, and does not
// detect a user that the kernel's tables do not list.
func (inv *Inventory) Disks(ctx context.Context) ([]Disk, error) {
	v := inv.newView()
	if _, err := v.mounts(); err != nil {
		return nil, err
	}
	if _, err := os.Stat("/sys/class/block"); err != nil {
		return nil, err
	}

	devices := slices.DeleteFunc(deviceNumbers("/sys/class/block/*"), func(number uint64) bool { return deviceSize(number) == 0 })
	disks := make([]Disk, len(devices))
	staggered(len(devices), func(i int) {
		number := devices[i]
		name := deviceName(devices[i])
		listed := Disk{
			Name:     name,
			Path:     "/dev/" + name,
			Size:     deviceSize(number),
			Model:    cmp.Or(attribute(number, "device/model"), attribute(number, "dm/name")),
			Identity: Identity{Kind: Block, Device: number},
		}
		disk, err := fscall.Do(ctx, &inv.calls, listed.Path, inv.timeout, func() (Disk, error) { return v.examine(listed), nil })
		if err != nil {
			disk = listed
			disk.State = DiskFailed
			disk.Reason = err.Error()
		}
		disks[i] = disk
	})
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return disks, nil
}

// examine fills in the fields of a Disk that require opening the device.
func (v *view) examine(d Disk) Disk {
	var findings Findings
	h, err := v.open(d.Path)
	if err == nil {
		defer h.file.Close()
		d.Identity = h.id
		findings, err = content(h.file, h.id)
	} else {
		d.Identity = v.describeDevice(d.Identity.Device)
	}
	if d.Identity.Disk != 0 {
		d.Parent = deviceName(d.Identity.Disk)
	}

	switch found := v.deviceHazards(d.Identity.Device); {
	case found.has(SystemDisk):
		d.State = DiskSystem
		d.Reason = found[0].Detail
	case found.has(InUse):
		d.State = DiskInUse
		d.Reason = found[0].Detail
	case err != nil:
		d.State = DiskFailed
		d.Reason = err.Error()
	case h.readOnly:
		d.State = DiskForeign
		d.Reason = ErrReadOnly.Error()
	case !findings.Empty:
		d.State = DiskForeign
		d.Reason = "it contains " + findings.Content
	default:
		d.State = DiskFree
		d.Reason = "no signature, and zeros at both ends"
	}
	return d
}
