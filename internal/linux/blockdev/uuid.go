package blockdev

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

// FilesystemUUID returns the UUID of the ext, XFS or btrfs filesystem on a device of size bytes, or
// "" if it contains none of these. It returns only read errors.
func FilesystemUUID(r io.ReaderAt, size int64) (string, error) {
	s := &scanner{r: r, size: size}
	var uuid []byte
	switch {
	case s.unfinished(): // the next mkfs chooses another UUID
	case s.has(0, "XFSB"):
		uuid = s.at(32, 16)
	case s.has(1024+0x38, "\x53\xef"):
		uuid = s.at(1024+0x68, 16)
	case s.has(btrfsOffset, "_BHRfS_M"):
		uuid = s.at(btrfsOffset-0x20, 16)
	}
	return FormatUUID(uuid), s.err
}

// PartitionUUID returns the PARTUUID, as blkid calls it, of a partition (counted from 1) of a disk
// of size bytes, or "" if the partition table has none. It returns only read errors. The layouts
// are defined in the UEFI specification, chapter 5.
func PartitionUUID(disk io.ReaderAt, size int64, partition int) (string, error) {
	s := &scanner{r: disk, size: size}
	le := binary.LittleEndian
	for _, sector := range []int64{512, 4096} {
		header := s.at(sector, 92)
		if header == nil || string(header[:8]) != "EFI PART" {
			continue
		}
		table := int64(le.Uint64(header[72:]))
		entries := int64(le.Uint32(header[80:]))
		entrySize := int64(le.Uint32(header[84:]))
		entryOffset := table*sector + int64(partition-1)*entrySize
		guid := s.at(entryOffset+16, 16) // The partition's own GUID follows the GUID of its type.
		if guid == nil || int64(partition) > entries {
			return "", s.err
		}
		for _, field := range [][]byte{guid[:4], guid[4:6], guid[6:8]} {
			slices.Reverse(field) // these three are little-endian
		}
		return FormatUUID(guid), nil
	}

	// Without a GPT, the PARTUUID consists of the MBR's disk signature and the partition's number.
	if mbr := s.at(0, 512); mbr != nil && string(mbr[510:]) == "\x55\xaa" && le.Uint32(mbr[440:]) != 0 {
		return fmt.Sprintf("%08x-%02x", le.Uint32(mbr[440:]), partition), nil
	}
	return "", s.err
}

// FormatUUID returns the canonical form of a UUID, or "" if it is zero or not 16 bytes long.
func FormatUUID(uuid []byte) string {
	if len(uuid) != 16 || [16]byte(uuid) == [16]byte{} {
		return ""
	}
	return fmt.Sprintf("%x-%x-%x-%x-%x", uuid[:4], uuid[4:6], uuid[6:8], uuid[8:10], uuid[10:])
}
