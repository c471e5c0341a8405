package reason

// Reasons of events about a pod's volumes.
const (
	AlreadyMountedVolume   = "AlreadyMountedVolume"
	FileSystemResizeFailed = "FileSystemResizeFailed"
	MountOptionsIgnored    = "MountOptionsIgnored" // specific to Holdfast
)
