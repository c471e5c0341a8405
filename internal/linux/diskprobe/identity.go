package diskprobe

import (
	"encoding/json"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// Annotation is the PersistentVolume annotation that stores the Identity.
const Annotation = "holdfast.dev/identity"

// An Identity is the evidence by which a volume is recognized. It contains no kernel name such as
// sdb, because those change. Fields that cannot be determined are zero.
type Identity struct {
	Kind Kind  `json:"kind"`
	Size int64 `json:"size"` // bytes
	// Volatile indicates that the data is in memory (tmpfs, zram) and disappears with the volume.
	Volatile bool `json:"volatile,omitempty"`

	// These fields are valid until the host reboots. Device numbers are encoded as in stat(2); the
	// Device of a Filesystem is its backing device.
	Boot       string `json:"boot,omitempty"`
	Device     uint64 `json:"device,omitempty"`
	Disk       uint64 `json:"disk,omitempty"`       // the whole disk, if Device is a partition
	Sequence   string `json:"sequence,omitempty"`   // unique to one attachment of the disk
	Superblock uint64 `json:"superblock,omitempty"` // the filesystem's number in the mount table

	// Serial is the disk's WWN or serial number, the UUID of a device-mapper or md
	// device, or the inode and birth time of a loop device's file.
	Serial string `json:"serial,omitempty"`
	// SharedSerial indicates that another disk of the host reports the same Serial.
	SharedSerial  bool   `json:"sharedSerial,omitempty"`
	Start         string `json:"start,omitempty"` // the first sector of a partition
	PartitionUUID string `json:"partitionUUID,omitempty"`
	// SharedPartitionUUID and SharedFilesystemUUID indicate that another device of the host has the same UUID, as after
	// a partition table or a disk was copied. They are set only without a unique Serial.
	SharedPartitionUUID  bool `json:"sharedPartitionUUID,omitempty"`
	SharedFilesystemUUID bool `json:"sharedFilesystemUUID,omitempty"`

	// Address is where the disk is attached: its position on the bus, the name and inode of a loop device's file, or
	// a device-mapper name. It outlasts a reboot, but another disk can take it. A Filesystem has it only without a
	// unique Serial.
	Address string `json:"address,omitempty"`
	// Bus tells the USB 2 and USB 3 ports of one controller apart, which have the same Address. It is not a part of the
	// Address, because stored identities may have no Bus.
	Bus string `json:"bus,omitempty"`
	// HasData indicates that the device's first bytes are not all zero. It is set only without a unique Serial.
	HasData bool `json:"hasData,omitempty"`

	// FilesystemUUID is, for Block, the UUID of the filesystem on the device. The tenant, which is the
	// application that uses the volume, has created that filesystem.
	FilesystemUUID string `json:"filesystemUUID,omitempty"`
	FSType         string `json:"fsType,omitempty"`
	FSID           string `json:"fsID,omitempty"` // from statfs(2), or a network filesystem's source
	Root           string `json:"root,omitempty"` // the mounted directory within its filesystem, escaped as in a URL
}

// A Match is the outcome of comparing identities.
type Match int

// The outcomes. Only Same permits a write.
const (
	Unknown Match = iota // the evidence is missing, or contradicts itself
	Same
	Different
)

func (m Match) String() string { return [...]string{"unknown", "same", "different"}[m] }

// Compare reports whether now is the volume that id was recorded for. Size is ignored, because
// volumes grow.
func (id Identity) Compare(now Identity) Match {
	switch {
	case id.Kind == "" || now.Kind == "":
		return Unknown
	case id.Kind != now.Kind || id.Volatile != now.Volatile:
		return Different
	case id.Kind == Block:
		return id.compareDevice(now)
	}
	return id.compareMount(now)
}

// Resembles reports whether now is the recorded volume, or has its filesystem while nothing tells the two apart.
// That permits no write, but is reason enough to withhold the volume from others.
func (id Identity) Resembles(now Identity) bool {
	match := id.Compare(now)
	return match == Same || match == Unknown && id.provesFilesystem(now) && !conflict(id.Serial, now.Serial)
}

// InPlace reports whether now is a device at the recorded address, and nothing else tells whether it is the
// recorded device. That is enough to give it to a pod, but permits no wipe.
func (id Identity) InPlace(now Identity) bool {
	hasLostData := id.HasData && !now.HasData && !now.hasUniqueSerial()
	hasLostFilesystem := id.FilesystemUUID != "" && id.FilesystemUUID != now.FilesystemUUID
	return id.isAtAddressOf(now) && id.MayBe(now) && !hasLostData && !hasLostFilesystem
}

// MayBe reports whether now is a device, or a mount of one, that is neither proven to be the recorded volume, nor has
// another serial number, nor is too small.
func (id Identity) MayBe(now Identity) bool {
	isDevice := id.Kind == Block || id.Address != ""
	return isDevice && id.Compare(now) == Unknown && !conflict(id.Serial, now.Serial) && now.Size >= id.Size
}

// MayBeOn reports whether a wipe of other could erase the recorded volume, for all that the identities show.
func (id Identity) MayBeOn(other Identity) bool {
	switch {
	case id.Compare(other) != Different:
		return true
	case id.Kind != other.Kind: // a device, and a mount of its filesystem
		return agree(id.FilesystemUUID, other.FilesystemUUID) || agree(id.Serial, other.Serial)
	}
	isPartitionAndDisk := id.Kind == Block && id.Start != "" && other.Start == ""
	return isPartitionAndDisk && !conflict(id.Serial, other.Serial)
}

// SurvivesReboot reports whether a device can be recognized after a reboot, whatever a tenant writes to it.
func (id Identity) SurvivesReboot() bool {
	return id.hasUniqueSerial() || id.PartitionUUID != "" && !id.SharedPartitionUUID || id.Address != ""
}

func (id Identity) hasUniqueSerial() bool { return id.Serial != "" && !id.SharedSerial }

// provesSerial, provesPartition and provesFilesystem report whether both identities have that identifier, and no
// second device had it at either time.
func (id Identity) provesSerial(now Identity) bool {
	return agree(id.Serial, now.Serial) && !id.SharedSerial && !now.SharedSerial
}

func (id Identity) provesPartition(now Identity) bool {
	return agree(id.PartitionUUID, now.PartitionUUID) && !id.SharedPartitionUUID && !now.SharedPartitionUUID
}

func (id Identity) provesFilesystem(now Identity) bool {
	return agree(id.FilesystemUUID, now.FilesystemUUID) && !id.SharedFilesystemUUID && !now.SharedFilesystemUUID
}

func (id Identity) isAtAddressOf(now Identity) bool {
	return agree(id.Address, now.Address) && !conflict(id.Bus, now.Bus)
}

// staysAttached reports whether the disk of now is the recorded attachment.
func (id Identity) staysAttached(now Identity) bool {
	return agree(id.Boot, now.Boot) && agree(id.Sequence, now.Sequence)
}

func (id Identity) compareDevice(now Identity) Match {
	// Tenants and cleaners change the filesystem UUID, so it can support a match but never refute
	// one. UUIDs are also copied when a disk is cloned.
	sameUUID := agree(id.PartitionUUID, now.PartitionUUID) || agree(id.FilesystemUUID, now.FilesystemUUID)
	uniqueUUID := id.provesPartition(now) || id.provesFilesystem(now)
	switch {
	case id.Start != now.Start || conflict(id.PartitionUUID, now.PartitionUUID):
		return Different
	case conflict(id.Serial, now.Serial) && sameUUID:
		return Unknown // The data was copied to another disk, which may be a replacement or a backup.
	case conflict(id.Serial, now.Serial):
		return Different
	case id.staysAttached(now), id.provesSerial(now):
		return Same
	case id.Volatile:
		return Different
	case uniqueUUID && (conflict(id.Boot, now.Boot) || id.isAtAddressOf(now)):
		return Same
	}
	return Unknown
}

func (id Identity) compareMount(now Identity) Match {
	switch {
	case id.Root != now.Root || conflict(id.FilesystemUUID, now.FilesystemUUID) || conflict(id.FSID, now.FSID):
		return Different
	case agree(id.FilesystemUUID, now.FilesystemUUID) || agree(id.FSID, now.FSID):
		return id.compareBacking(now)
	case id.FSType != now.FSType:
		return Different
	case agree(id.Boot, now.Boot) && id.Superblock == now.Superblock && id.Sequence == now.Sequence:
		return Same
	case id.Volatile:
		return Different
	}
	return Unknown
}

// compareBacking compares two mounts whose filesystems have the same UUID, which a copy has too.
func (id Identity) compareBacking(now Identity) Match {
	isShared := id.SharedFilesystemUUID || now.SharedFilesystemUUID
	switch {
	case id.FSType == "btrfs": // All of its devices have its UUID, and it reports an arbitrary one.
		return Same
	case conflict(id.Serial, now.Serial):
		return Unknown // The data was copied to another disk, which may be a replacement or a backup.
	case !isShared, id.provesPartition(now):
		return Same
	case id.Start == now.Start && (id.staysAttached(now) || id.provesSerial(now)):
		return Same
	}
	return Unknown
}

// agree reports whether two pieces of evidence are both known and equal.
func agree(a, b string) bool { return a != "" && a == b }

// conflict reports whether two pieces of evidence are both known and differ.
func conflict(a, b string) bool { return a != "" && b != "" && a != b }

// Overlaps reports whether two volumes that are both present share storage: one
// device by two names or two paths, a disk and its partition, a device and a mount
// of it, or a mounted directory and one inside it.
func (id Identity) Overlaps(other Identity) bool {
	if id.Kind == Filesystem && other.Kind == Filesystem {
		return id.Superblock == other.Superblock && (contains(id.Root, other.Root) || contains(other.Root, id.Root))
	}
	if id.Device == 0 || other.Device == 0 {
		return false
	}
	sameDevice := id.Device == other.Device
	diskAndPartition := id.Disk == other.Device || id.Device == other.Disk
	twoPathsToOneDisk := agree(id.Serial, other.Serial) && !conflict(id.Start, other.Start)
	return sameDevice || diskAndPartition || twoPathsToOneDisk
}

// contains reports whether path is dir or beneath it.
func contains(dir, path string) bool {
	rest, ok := strings.CutPrefix(path, dir)
	return ok && (rest == "" || rest[0] == '/' || dir == "/")
}

// String returns the identity as JSON, for ParseIdentity.
func (id Identity) String() string {
	text, _ := json.Marshal(id) // strings and numbers always encode
	return string(text)
}

// ParseIdentity reads what String wrote. It ignores fields that a later version added.
func ParseIdentity(text string) (Identity, error) {
	var id Identity
	if err := json.Unmarshal([]byte(text), &id); err != nil {
		return Identity{}, fmt.Errorf("parse volume identity: %w", err)
	}
	if id.Kind != Block && id.Kind != Filesystem {
		return Identity{}, fmt.Errorf("parse volume identity: kind is %q, want %s or %s", id.Kind, Block, Filesystem)
	}
	return id, nil
}

// Describe returns a human-readable description, for events and errors.
func (id Identity) Describe() string {
	what := fmt.Sprintf("device %d:%d", unix.Major(id.Device), unix.Minor(id.Device))
	if id.Kind == Filesystem {
		what = id.FSType + " filesystem"
	}
	facts := []string{fmt.Sprint(id.Size, " bytes")}
	add := func(name, value string) {
		if value != "" {
			facts = append(facts, name+" "+value)
		}
	}
	add("serial", id.Serial)
	if id.Address != "" && !id.hasUniqueSerial() {
		add("address", id.Address)
		add("bus", id.Bus)
		if id.Kind == Block && !id.HasData {
			facts = append(facts, "begins with zeros")
		}
	}
	add("partition UUID", id.PartitionUUID)
	add("filesystem UUID", id.FilesystemUUID)
	if id.SharedPartitionUUID || id.SharedFilesystemUUID {
		facts = append(facts, "shares a UUID with another device")
	}
	if id.FilesystemUUID == "" {
		add("filesystem ID", id.FSID)
	}
	add("directory", strings.TrimSuffix(id.Root, "/"))
	return what + " (" + strings.Join(facts, ", ") + ")"
}
