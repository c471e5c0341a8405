package health

// Problems that the kubelet's components report.
const (
	// PodSyncFailed means that the node cannot start or stop a pod, and keeps retrying.
	PodSyncFailed Code = "PodSyncFailed"
	// MountFailed means that a pod's volume cannot be mounted or unmounted, or the operation hangs.
	MountFailed Code = "MountFailed"
	// PodConflict means that two pods have the same name or UID.
	PodConflict Code = "PodConflict"
	// DependencyNotReady means that a static pod waits for a pod that it must start after.
	DependencyNotReady Code = "DependencyNotReady"
	// ResizeDeferred means that the node has no capacity for a pod's new requests yet, or the pod uses more than its new limit.
	ResizeDeferred Code = "ResizeDeferred"
	// MirrorPodFailed means that a static pod runs, but kubectl does not show it.
	MirrorPodFailed Code = "MirrorPodFailed"
	// WatchFailing means that the kubelet cannot read objects from the API, and uses their last known state.
	WatchFailing Code = "WatchFailing"
	// RunningFromCheckpoint means that the API has not responded since the kubelet started.
	RunningFromCheckpoint Code = "RunningFromCheckpoint"
	// CheckpointFailed means that the kubelet cannot read or write the files that let pods start without the API.
	CheckpointFailed Code = "CheckpointFailed"
	// PluginNotRegistered means that a CSI driver, DRA driver or device plugin cannot be registered or published.
	PluginNotRegistered Code = "PluginNotRegistered"
	// NodeNotReady means that the container runtime, the pod network or the kubelet itself does not work.
	NodeNotReady Code = "NodeNotReady"
	// ResourcePressure means that memory, disk space or process IDs are below an eviction threshold.
	ResourcePressure Code = "ResourcePressure"
	// ImageCleanupFailed means that deleting unused images does not free enough disk space.
	ImageCleanupFailed Code = "ImageCleanupFailed"
	// GracefulShutdownUnavailable means that the node cannot delay the host's shutdown until its pods have stopped.
	GracefulShutdownUnavailable Code = "GracefulShutdownUnavailable"
)
