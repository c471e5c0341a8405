package health

// The problems of backups.
const (
	// SnapshotOverdue means that the node cannot write its periodic snapshot, so recent changes could not be restored.
	SnapshotOverdue Code = "SnapshotOverdue"
	// BackupFailed means that the last scheduled backup has failed, and the node will try again.
	BackupFailed Code = "BackupFailed"
	// BackupOverdue means that two scheduled backups in a row have not succeeded, so more than the last interval would be lost with the host.
	BackupOverdue Code = "BackupOverdue"
	// BackupIncomplete means that the last scheduled backup could not store a claim, a host directory, the loaded images or the key file.
	BackupIncomplete Code = "BackupIncomplete"
	// BackupCheckFailed means that the weekly check has found the backup repository damaged, or could not be completed.
	BackupCheckFailed Code = "BackupCheckFailed"
	// BackupRetentionFailed means that expired backups cannot be removed, so the repository keeps growing.
	BackupRetentionFailed Code = "BackupRetentionFailed"
	// BackupNotIncremental means that each scheduled backup freezes a large volume's pods while it reads all of the volume, because the filesystem does not show which files have changed.
	BackupNotIncremental Code = "BackupNotIncremental"
	// BackupLarge means that scheduled backups include a volume of more than 10 GiB for which you have chosen no mode.
	BackupLarge Code = "BackupLarge"
	// NoBackup means that claims or host directories have contained data for a day, and have had no backup of any kind for a week.
	NoBackup Code = "NoBackup"
	// HostPathNotBackedUp means that scheduled backups omit a path of the host until you include or exclude it, or a directory's backup annotation has no effect.
	HostPathNotBackedUp Code = "HostPathNotBackedUp"
	// DataInImageVolume means that a container writes to a VOLUME of its image at which no volume is mounted, so the files are in no backup, and are erased with the container.
	DataInImageVolume Code = "DataInImageVolume"
	// ClaimFrozen means that the pods of a claim have been frozen for five seconds, and respond to nothing, while a backup or an export reads the claim.
	ClaimFrozen Code = "ClaimFrozen"
	// RestoreUnfinished means that a restore was interrupted, and has left the data of claims unfinished or an application stopped.
	RestoreUnfinished Code = "RestoreUnfinished"
)
