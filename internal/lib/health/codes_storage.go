package health

// The problems of local volumes.
const (
	// VolumeStale means that a PersistentVolume comes from an older backup, an export or another node, so its volume is neither mounted nor wiped.
	VolumeStale Code = "VolumeStale"
	// VolumeHeld means that a disk or directory contains the data of a claim that no longer has it, and waits to be recovered or wiped.
	VolumeHeld Code = "VolumeHeld"
	// VolumeVanished means that the disk or directory of a PersistentVolume is missing.
	VolumeVanished Code = "VolumeVanished"
	// VolumeFailed means that a volume cannot be created, expanded, identified or wiped.
	VolumeFailed Code = "VolumeFailed"
	// VolumeQuotaLost means that a volume was created with an enforced size, which its filesystem no longer enforces.
	VolumeQuotaLost Code = "VolumeQuotaLost"
	// VolumeFillsDisk means that a directory volume uses much of a filesystem that is nearly full.
	VolumeFillsDisk Code = "VolumeFillsDisk"
	// ClaimStartedEmpty means that a pod runs on a claim that started empty, although an earlier claim has its data or an import was meant to fill it.
	ClaimStartedEmpty Code = "ClaimStartedEmpty"
	// VolumeDiskMissing means that the disk of a hostPath, local or adopted volume is not mounted, or its pods use a directory that has been moved or replaced.
	VolumeDiskMissing Code = "VolumeDiskMissing"
	// ExportRecordDamaged means that the list of the volumes that were exported to a cluster cannot be read.
	ExportRecordDamaged Code = "ExportRecordDamaged"
	// PoolHeld means that the directory of a storage class belongs to another node, or its disk is not mounted.
	PoolHeld Code = "PoolHeld"
)
