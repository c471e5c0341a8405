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
	// NoBackup means that claims have contained data for a day, and have had no backup of any kind for a week.
	NoBackup Code = "NoBackup"
	// ClaimFrozen means that the pods of a claim are frozen, and respond to nothing, while a backup or an export reads the claim.
	ClaimFrozen Code = "ClaimFrozen"
	// RestoreUnfinished means that a restore was interrupted while it replaced the data of claims, and has not been repeated.
	RestoreUnfinished Code = "RestoreUnfinished"
)
