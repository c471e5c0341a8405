package diskprobe

// The methods in this file compare identities that may come from different hosts, where an equal serial number or UUID
// may also be a hypervisor's default or a template's. They justify withholding a volume, but no write.

// ReappearsAs reports whether now has an identifier of the recorded volume, and so may be that volume or a copy of it.
func (id Identity) ReappearsAs(now Identity) bool {
	switch {
	case id.Volatile || now.Volatile:
		return false
	case id.Kind == Filesystem && now.Kind == Filesystem:
		isSameFilesystem := agree(id.FilesystemUUID, now.FilesystemUUID) || agree(id.FSID, now.FSID)
		return isSameFilesystem && (contains(id.Root, now.Root) || contains(now.Root, id.Root))
	case agree(id.FilesystemUUID, now.FilesystemUUID):
		return true
	case id.FilesystemUUID != "" && id.Start == now.Start:
		return false // The recorded filesystem is not there.
	}
	return agree(id.PartitionUUID, now.PartitionUUID) || agree(id.Serial, now.Serial) && !conflict(id.Start, now.Start)
}

// HasSerialOf reports whether now has the recorded volume's own serial number, and its place on that disk.
func (id Identity) HasSerialOf(now Identity) bool {
	return id.provesSerial(now) && id.Start == now.Start
}

// MayBeTwinOf reports whether now is known to share its identifiers with a second device, or the recorded volume was,
// and no other identifier tells the two apart.
func (id Identity) MayBeTwinOf(now Identity) bool {
	hasTwin := func(i Identity) bool { return i.SharedSerial || i.SharedPartitionUUID || i.SharedFilesystemUUID }
	return (hasTwin(id) || hasTwin(now)) && !id.provesSerial(now) && !id.provesPartition(now) && !id.provesFilesystem(now)
}

// HasOtherSerial reports whether now is provably on another disk than the recorded volume.
func (id Identity) HasOtherSerial(now Identity) bool { return conflict(id.Serial, now.Serial) }

// MayBeCopiedTo reports whether now can be the recorded volume, or a copy of all its blocks. A raw device has
// nothing that would show it.
func (id Identity) MayBeCopiedTo(now Identity) bool {
	switch {
	case id.Kind != now.Kind || id.Volatile || now.Volatile:
		return false
	case id.Kind == Filesystem:
		return id.Compare(now) != Different
	case now.Size < id.Size:
		return false
	case id.FilesystemUUID != "":
		return id.FilesystemUUID == now.FilesystemUUID
	}
	return (id.Start == "") == (now.Start == "")
}
