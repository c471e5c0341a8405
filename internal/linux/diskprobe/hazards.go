package diskprobe

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// ErrUnsafe is matched by the error for a volume with a hazard that was not allowed.
var ErrUnsafe = errors.New("not safe to offer or wipe")

// A HazardKind is a reason not to offer or wipe a volume.
type HazardKind string

// The kinds of hazards.
const (
	// InUse is a device that is mounted, used as swap or a member of another device, or any volume
	// that a pod or another cleaner uses, or that contains the running system.
	InUse HazardKind = "inUse"
	// NestedMount is a mount point with another mount inside it.
	NestedMount HazardKind = "nestedMount"
	// SystemDisk is a volume that shares a disk with the operating system.
	SystemDisk HazardKind = "systemDisk"
	// MountedElsewhere is a mount point that is also mounted, wholly or partly, at another path. A
	// parent directory may be mounted elsewhere: that is how one disk is divided into volumes.
	MountedElsewhere HazardKind = "mountedElsewhere"
)

// Allowable reports whether a configuration may accept hazards of this kind.
func (k HazardKind) Allowable() bool { return k == SystemDisk || k == MountedElsewhere }

// A Hazard is one reason not to offer or wipe a specific volume.
type Hazard struct {
	Kind   HazardKind
	Detail string // human-readable, such as "mounted on /srv"
	Pod    bool   // the volume is InUse by a pod or a container
}

type hazards []Hazard

func (hs *hazards) addf(kind HazardKind, format string, args ...any) {
	hs.add(Hazard{Kind: kind, Detail: fmt.Sprintf(format, args...)})
}

func (hs *hazards) addPodf(format string, args ...any) {
	hs.add(Hazard{Kind: InUse, Detail: fmt.Sprintf(format, args...), Pod: true})
}

func (hs *hazards) add(h Hazard) {
	if !slices.Contains(*hs, h) {
		*hs = append(*hs, h)
	}
}

func (hs *hazards) has(kind HazardKind) bool {
	return slices.ContainsFunc(*hs, func(h Hazard) bool { return h.Kind == kind })
}

// Check returns an error that matches ErrUnsafe and names the hazards, unless each of
// them is allowable and its kind is in allow.
func (f Findings) Check(allow []HazardKind) error {
	var reasons []string
	for _, h := range f.Hazards {
		switch {
		case !h.Kind.Allowable():
			reasons = append(reasons, h.Detail)
		case !slices.Contains(allow, h.Kind):
			reasons = append(reasons, fmt.Sprintf("%s (if that is intended, allow %s in its class)", h.Detail, h.Kind))
		}
	}

	if len(reasons) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrUnsafe, brief.List(reasons, "; "))
}

// hazards returns the hazards of a volume that the kernel's tables show.
func (v *view) hazards(h *handle) (hazards, error) {
	if _, err := v.mounts(); err != nil {
		return nil, err
	}
	if h.id.Kind == Block {
		found := v.deviceHazards(h.id.Device)
		_, err := v.pods()
		return found, err
	}
	found := mountHazards(h.mount, v.tables())
	if !found.has(SystemDisk) {
		found = append(found, v.systemHazard(h.id.Device)...)
	}
	return found, nil
}

// mountHazards returns the hazards of the volume mounted as m that the other mounts in tables cause.
func mountHazards(m *mount, tables []*mountTable) hazards {
	var found hazards
	for _, child := range m.children {
		found.addf(NestedMount, "%q is mounted inside it", child.point)
	}
	for _, table := range tables {
		system := table.systemMounts()
		for _, other := range table.bySuperblock[m.superblock] {
			inside := contains(m.root, other.root)
			switch {
			case slices.Contains(system, other) && inside:
				found.addf(InUse, "it contains the system's %s", other.point)
			case slices.Contains(system, other):
				found.addf(SystemDisk, "on the same filesystem as %s", other.point)
			case !inside || other.location() == m.location():
				// The mount shows other data, or is the volume itself.
			case other.forPod():
				found.addPodf("mounted for a pod on %q", other.point)
			default:
				found.addf(MountedElsewhere, "also mounted on %q", other.point)
			}
		}
	}
	return found
}

// deviceHazards returns the hazards of a block device. A use of one of its partitions counts too, and
// so does a use of the whole disk if the device is a partition.
func (v *view) deviceHazards(number uint64) hazards {
	found := v.systemHazard(number)
	swaps, _ := os.ReadFile("/proc/swaps") // absent on a kernel without swap support
	related := append(partitions(number), number)
	if disk := blockdev.Whole(number); disk != number {
		related = append(related, disk)
	}

	for _, device := range related {
		name := deviceName(device)
		for _, table := range v.tables() {
			for _, m := range table.all {
				switch {
				case m.device() == device && m.forPod():
					found.addPodf("%s is mounted for a pod on %q", name, m.point)
				case m.device() == device:
					found.addf(InUse, "%s is mounted on %q", name, m.point)
				case m.fsType == "devtmpfs" && m.root == "/"+name && m.forPod():
					found.addPodf("%s is mapped for a pod on %q", name, m.point)
				}
			}
		}
		for _, holder := range deviceNumbers(sysfs(device) + "/holders/*") {
			found.addf(InUse, "%s is part of %s", name, deviceName(holder))
		}
		if loop, ok := v.loops()[device]; ok {
			found.addf(InUse, "%s is behind %s, as when a pod has it", name, loop)
		}
		if strings.Contains(string(swaps), "\n/dev/"+name+" ") {
			found.addf(InUse, "%s is swap space", name)
		}
	}

	// The pods are read last. A pod that has caused one of the hazards above is then reported too.
	pods, _ := v.pods() // callers that depend on it check the error
	for _, device := range related {
		if uid, ok := pods.byDevice[device]; ok {
			found.addPodf("%s is a raw block volume of the pod with UID %s", deviceName(device), uid)
		}
	}
	return found
}

// systemHazard returns a SystemDisk hazard for each disk that a device shares with the operating system.
func (v *view) systemHazard(number uint64) hazards {
	var found hazards
	for _, disk := range disksUnder(number) {
		if point, ok := v.system()[disk]; ok {
			found.addf(SystemDisk, "on %s, the disk that contains %s", deviceName(disk), point)
		}
	}
	return found
}

// systemDisks returns the disks of the operating system, each with a mount point on it.
func (v *view) systemDisks() map[uint64]string {
	disks := map[uint64]string{}
	for _, table := range v.tables() {
		// "/" is visited last, so that it is the mount point reported for its disk.
		for _, m := range slices.Backward(table.systemMounts()) {
			for _, disk := range disksUnder(m.device()) {
				disks[disk] = m.point
			}
		}
	}
	return disks
}

// disksUnder returns the whole disks that a device is stored on, through partitions,
// LVM, RAID and encryption.
func disksUnder(number uint64) []uint64 {
	if number == 0 {
		return nil
	}
	whole := blockdev.Whole(number)
	var disks []uint64
	for _, member := range deviceNumbers(sysfs(whole) + "/slaves/*") {
		disks = append(disks, disksUnder(member)...)
	}
	if len(disks) == 0 {
		return []uint64{whole}
	}
	return disks
}
