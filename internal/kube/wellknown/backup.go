package wellknown

const (
	// Backup is the annotation of a claim that says how scheduled backups treat it.
	Backup = "holdfast.dev/backup"
	// BackupLive is its value for a claim that is read while its pods run.
	BackupLive = "live"
	// BackupExclude is its value for a claim that needs no backup.
	BackupExclude = "exclude"
)
