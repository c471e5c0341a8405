// Package blockdev detects the content and the users of a block device, so that callers never
// overwrite data that is in use.
//
// A device is blank only if it has no signature of any filesystem, volume manager, RAID,
// encryption, swap or partition table, and its first and last MiB are zero. The upstream kubelet
// checks only the former (through blkid), but a database that writes to a raw device has no
// signature. Scan is a pure function of the bytes that it reads.
//
// All functions are safe for concurrent use; a Device is not.
package blockdev

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Edge is the number of bytes that are zero at each end of a blank device.
const Edge = 1 << 20

// A Content describes a device's content as far as signatures identify it.
type Content struct {
	// Names are the detected signatures, outermost first, using blkid's names where they exist.
	Names []string
	// Unfinished indicates that Names[0] is a filesystem whose mkfs was interrupted; it has never
	// been mountable.
	Unfinished bool
	// Zero indicates that the first and the last MiB contain only zeros.
	Zero bool
}

// Blank reports whether nothing can be lost by formatting the device.
func (c Content) Blank() bool { return len(c.Names) == 0 && c.Zero }

// Filesystem returns the type of the mountable filesystem on the device, or "" if there is none, or
// there are other signatures too.
func (c Content) Filesystem() string {
	if len(c.Names) != 1 || c.Unfinished || !slices.Contains(mountable, c.Names[0]) {
		return ""
	}
	return c.Names[0]
}

// String returns a human-readable description.
func (c Content) String() string {
	switch {
	case c.Blank():
		return "nothing"
	case len(c.Names) == 0:
		return "data of an unknown kind"
	case c.Unfinished:
		return "a half-made " + c.Names[0]
	}
	return strings.Join(c.Names, " and ")
}

// mountable lists the signatures of mountable filesystems.
var mountable = []string{"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "vfat", "exfat", "ntfs", "jfs", "nilfs2", "reiserfs", "squashfs", "erofs", "iso9660", "udf", "bcachefs"}

// Scan returns the content of a device of size bytes. A read error is returned as such: an
// unreadable device is not known to be blank.
func Scan(r io.ReaderAt, size int64) (Content, error) {
	if size <= 0 {
		return Content{}, errors.New("the device has no size: is a medium in it?")
	}
	s := &scanner{r: r, size: size}
	s.ext()
	s.fixedSignatures()
	s.swap()
	s.raid()
	s.zfs()
	s.bootSector()
	unfinished := s.unfinished()
	zero := s.zero(0) && s.zero(max(0, size-Edge))
	if s.err != nil {
		return Content{}, fmt.Errorf("read it: %w", s.err)
	}
	return Content{Names: s.names, Unfinished: unfinished && len(s.names) == 1, Zero: zero}, nil
}

// scanner accumulates signatures. It stops reading after the first error.
type scanner struct {
	r     io.ReaderAt
	size  int64
	names []string
	err   error
}

// at returns n bytes from an offset, or nil if the range is outside the device.
func (s *scanner) at(offset int64, n int) []byte {
	if s.err != nil || offset < 0 || offset > s.size-int64(n) {
		return nil
	}
	data := make([]byte, n)
	_, err := s.r.ReadAt(data, offset)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // The device is shorter than the size it reports.
	}
	if err != nil {
		s.err = err
		return nil
	}
	return data
}

func (s *scanner) has(offset int64, magic string) bool {
	return string(s.at(offset, len(magic))) == magic
}

// add records that a signature was detected.
func (s *scanner) add(name string) {
	if !slices.Contains(s.names, name) {
		s.names = append(s.names, name)
	}
}

// zero reports whether the MiB from offset, clipped to the device, is zero.
func (s *scanner) zero(offset int64) bool {
	data := s.at(offset, int(min(Edge, s.size-offset)))
	return len(bytes.TrimLeft(data, "\x00")) == 0
}

// fixedSignatures checks the signatures that have fixed offsets. It must run directly after ext.
func (s *scanner) fixedSignatures() {
	const superStart, superEnd = 1024, 2048
	isExt := len(s.names) > 0
	for _, sig := range signatures {
		for _, offset := range sig.offsets {
			inExtSuperblock := isExt && offset >= superStart && offset < superEnd
			if inExtSuperblock {
				continue // the ext superblock has counters here, which can match by chance
			}
			if offset < 0 {
				offset += s.size
			}
			if s.has(offset, sig.magic) {
				s.add(sig.name)
			}
		}
	}
}

// ext distinguishes the three ext filesystems by their features, as blkid does.
func (s *scanner) ext() {
	const start = 1024
	if !s.has(start+0x38, "\x53\xef") {
		return
	}
	super := s.at(start, 1024)
	if super == nil {
		s.add("ext2")
		return
	}

	le := binary.LittleEndian
	compat := le.Uint32(super[0x5c:])
	incompat := le.Uint32(super[0x60:])
	readOnly := le.Uint32(super[0x64:])
	const (
		hasJournal   = 0x4
		journalDev   = 0x8
		ext3Incompat = 0x2 | 0x4 | 0x10 // file types, recovery, meta block groups
		ext3ReadOnly = 0x1 | 0x2 | 0x4  // sparse superblocks, large files, hashed directories
	)
	switch {
	case incompat&journalDev != 0:
		s.add("jbd")
	case incompat&^uint32(ext3Incompat) != 0 || readOnly&^uint32(ext3ReadOnly) != 0:
		s.add("ext4")
	case compat&hasJournal != 0:
		s.add("ext3")
	default:
		s.add("ext2")
	}
}

// swap checks the end of the first page for every possible page size.
func (s *scanner) swap() {
	for page := int64(4096); page <= 65536; page *= 2 {
		tail := string(s.at(page-10, 10))
		switch {
		case tail == "SWAPSPACE2" || tail == "SWAP-SPACE":
			s.add("swap")
		case tail == "LINHIB0001" || strings.HasPrefix(tail, "S1SUSPEND") || strings.HasPrefix(tail, "S2SUSPEND") || strings.HasPrefix(tail, "ULSUSPEND"):
			s.add("swsuspend")
		}
	}
}

// raid detects RAID members whose superblock is at a size-dependent offset near the end.
func (s *scanner) raid() {
	const (
		sector  = 512
		md      = "\xfc\x4e\x2b\xa9"
		mdOther = "\xa9\x2b\x4e\xfc" // version 0.9 written with the other byte order
	)
	// These are the offsets of the md superblock in metadata versions 0.9 and 1.0.
	v09 := s.size&^(64<<10-1) - 64<<10
	v10 := ((s.size/sector - 16) &^ 7) * sector
	if s.has(v09, md) || s.has(v09, mdOther) || s.has(v10, md) {
		s.add("linux_raid_member")
	}
	drbd := s.size&^4095 - 4096
	for _, magic := range []string{"\x83\x74\x02\x67", "\x83\x74\x02\x6b", "\x83\x74\x02\x6c", "\x83\x74\x02\x6d"} {
		if s.has(drbd+60, magic) {
			s.add("drbd")
		}
	}
}

// zfs searches each of the four labels for an uberblock.
func (s *scanner) zfs() {
	const label = 256 << 10
	end := s.size &^ (label - 1)
	for _, start := range []int64{0, label, end - 2*label, end - label} {
		blocks := s.at(start+label/2, label/2)
		for ; len(blocks) >= 1024; blocks = blocks[1024:] {
			if magic := blocks[:8]; string(magic) == "\x0c\xb1\xba\x00\x00\x00\x00\x00" || string(magic) == "\x00\x00\x00\x00\x00\xba\xb1\x0c" {
				s.add("zfs_member")
			}
		}
	}
}

// bootSector classifies a first sector that ends in 0x55aa: a partition table, FAT, or only a boot
// loader.
func (s *scanner) bootSector() {
	first := s.at(0, 512)
	if first == nil || first[510] != 0x55 || first[511] != 0xaa {
		return
	}
	fat := func(offset int, names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return string(first[offset:offset+len(name)]) == name })
	}
	switch {
	case slices.Contains(s.names, "ntfs") || slices.Contains(s.names, "exfat") || slices.Contains(s.names, "BitLocker"):
		// The sector belongs to the format that was already detected.
	case fat(82, "FAT32   ", "MSWIN") || fat(54, "FAT12   ", "FAT16   ", "FAT     ", "MSDOS", "MSWIN"):
		s.add("vfat")
	case isPartitionTable(first[446:510]):
		s.add("dos")
	case len(s.names) == 0: // otherwise it is the boot loader of the detected filesystem
		s.add("boot sector")
	}
}

// isPartitionTable reports whether the four entries form a valid, non-empty MBR partition table.
func isPartitionTable(table []byte) bool {
	used := false
	for ; len(table) > 0; table = table[16:] {
		if table[0]&0x7f != 0 { // only the boot flag may be set
			return false
		}
		used = used || table[4] != 0
	}
	return used
}

// unfinished reports whether a filesystem is marked as still being created.
func (s *scanner) unfinished() bool {
	const inProgress = 126 // offset in the XFS superblock
	// mkfs.btrfs writes this temporary magic string until it has finished.
	if s.has(btrfsOffset, "!BHRfS_M") {
		s.add("btrfs")
		return true
	}
	return s.has(0, "XFSB") && string(s.at(inProgress, 1)) == "\x01"
}
