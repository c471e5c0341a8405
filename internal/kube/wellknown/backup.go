package wellknown

const (
	// Backup is the annotation of a claim that says how backups treat it.
	Backup = "holdfast.dev/backup"
	// BackupVolumePrefix and the name of a hostPath volume form the same annotation for a pod, or its HelmChart.
	BackupVolumePrefix = "backup.holdfast.dev/"
	// BackupExcludePaths is the annotation of a claim that lists the paths which backups omit.
	BackupExcludePaths = "holdfast.dev/backup-exclude"

	// BackupConsistent is the default value of Backup, for a claim that is read as of one instant.
	BackupConsistent = "consistent"
	// BackupFrozen is its value for a claim whose pods stay frozen until it is uploaded.
	BackupFrozen = "frozen"
	// BackupLive is its value for a claim that is read while its pods run.
	BackupLive = "live"
	// BackupExclude is its value for a claim that needs no backup.
	BackupExclude = "exclude"
)
