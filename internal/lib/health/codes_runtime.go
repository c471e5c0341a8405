package health

// Problems of the private container runtime.
const (
	// RuntimeDatabaseReset means that containerd's database was damaged and has been replaced, so
	// images that came from a registry must be pulled again.
	RuntimeDatabaseReset Code = "RuntimeDatabaseReset"

	// ShimHung means that the process that supervises the containers of some pods does not respond.
	ShimHung Code = "ShimHung"

	// StandardPathUnavailable means that a pod mounts /var/log or /var/lib/kubelet, where it does not find
	// this node's files, usually because another kubelet owns these paths.
	StandardPathUnavailable Code = "StandardPathUnavailable"
)
