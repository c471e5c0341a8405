package wellknown

const (
	// DiskProvisionerPrefix starts the name of the provisioner of a discovered disk.
	DiskProvisionerPrefix = "local-volume-provisioner-"
	// VolumeCondition is the annotation of a local PersistentVolume that names its current problem.
	VolumeCondition = "holdfast.dev/condition"
	// VolumeStale is its value for a PersistentVolume that contradicts the record on the node. The
	// kubelet does not mount it.
	VolumeStale = "VolumeStale"
)
