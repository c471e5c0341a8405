package health

// Problems of the files that a node reads.
const (
	// SourceUnreadable means that a manifest, its directory or its URL cannot be read; the last valid content remains applied.
	SourceUnreadable Code = "SourceUnreadable"
	// ManifestInvalid means that a document has an error; its last valid version remains applied.
	ManifestInvalid Code = "ManifestInvalid"
	// ManifestNotApplied means that the API rejects a valid document, or an edit waits for an image, a Secret, a ConfigMap or a claim.
	ManifestNotApplied Code = "ManifestNotApplied"
	// ChecksSkipped means that an application has the annotation `holdfast.dev/preflight: "false"`, so its edits are applied unchecked.
	ChecksSkipped Code = "ChecksSkipped"
	// DataLeftBehind means that a recent edit has taken a claim, a host directory or a mounted key from the path where a workload had it, or a workload has started on an emptied directory.
	DataLeftBehind Code = "DataLeftBehind"
	// RevisionRejected means that the newest commit of the manifest repository is missing one of the node's paths, is too large, is not signed as required, or waits for a confirmation; the last good commit remains applied.
	RevisionRejected Code = "RevisionRejected"
	// RepositoryUnreachable means that the manifest repository has not been fetched for three intervals, or never; the last good commit remains applied.
	RepositoryUnreachable Code = "RepositoryUnreachable"
	// RepositoryDetached means that the settings no longer name the manifest repository, whose objects are kept until `holdfast sources forget`.
	RepositoryDetached Code = "RepositoryDetached"
	// ImageArchiveInvalid means that a file in the images directory cannot be imported.
	ImageArchiveInvalid Code = "ImageArchiveInvalid"
	// ImageListFailed means that a text file in the images directory is invalid, or lists an image that cannot be pulled.
	ImageListFailed Code = "ImageListFailed"
)
