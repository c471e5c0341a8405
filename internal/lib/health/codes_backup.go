package health

// The problems of backups.
const (
	// SnapshotOverdue means that the node cannot write its periodic snapshot, so recent changes could not be restored.
	SnapshotOverdue Code = "SnapshotOverdue"
	// ClaimFrozen means that the pods of a claim are frozen, and respond to nothing, while a backup or an export reads the claim.
	ClaimFrozen Code = "ClaimFrozen"
	// RestoreUnfinished means that a restore was interrupted while it replaced the data of claims, and has not been repeated.
	RestoreUnfinished Code = "RestoreUnfinished"
)
