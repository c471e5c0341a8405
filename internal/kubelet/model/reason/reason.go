// Package reason defines the reasons that appear in events, container states and conditions. They
// match the upstream kubelet's wherever it has one.
package reason

// A Wait explains why a container is not running.
type Wait struct {
	Reason  string // one of the constants below
	Message string
}

// Reasons of waiting and terminated containers.
const (
	ContainerCreating          = "ContainerCreating"
	PodInitializing            = "PodInitializing"
	CrashLoopBackOff           = "CrashLoopBackOff"
	ErrImagePull               = "ErrImagePull"
	ImagePullBackOff           = "ImagePullBackOff"
	ErrImageNeverPull          = "ErrImageNeverPull"
	InvalidImageName           = "InvalidImageName"
	ImageInspectError          = "ImageInspectError"
	RegistryUnavailable        = "RegistryUnavailable"
	SignatureValidationFailed  = "SignatureValidationFailed"
	CreateContainerConfigError = "CreateContainerConfigError"
	CreateContainerError       = "CreateContainerError"
	PostStartHookError         = "PostStartHookError"
	RunContainerError          = "RunContainerError"
	ContainerStatusUnknown     = "ContainerStatusUnknown"
	Completed                  = "Completed"
	Error                      = "Error"
	OOMKilled                  = "OOMKilled"
	RestartingAllContainers    = "RestartingAllContainers"
	DataInUse                  = "DataInUse"   // specific to Holdfast
	Interrupted                = "Interrupted" // the node stopped a container that it starts again; specific to Holdfast
)

// Evicted is the reason of a pod that was terminated or rejected because of node pressure, and of
// the corresponding event.
const Evicted = "Evicted"

// OutOf begins the reason of a pod that does not fit on the node. The name of a resource follows.
const OutOf = "OutOf"

// Other reasons of pods that the node terminated or rejected.
const (
	Terminated = "Terminated" // the node is shutting down
	Preempting = "Preempting" // preempted by a critical pod; also an event reason

	DeadlineExceeded         = "DeadlineExceeded"         // activeDeadlineSeconds elapsed; also an event reason
	SandboxLost              = "SandboxLost"              // a pod that never restarts lost its sandbox while Pending; specific to Holdfast
	UnexpectedAdmissionError = "UnexpectedAdmissionError" // preemption for a critical pod or device allocation failed
)

// Reasons of events.
const (
	Created                          = "Created"
	Started                          = "Started"
	Failed                           = "Failed"
	Killing                          = "Killing"
	BackOff                          = "BackOff"
	ContainerFailed                  = "ContainerFailed" // specific to Holdfast
	Pulling                          = "Pulling"
	Pulled                           = "Pulled"
	PinnedImageLost                  = "PinnedImageLost" // specific to Holdfast
	UsingLocalImage                  = "UsingLocalImage" // specific to Holdfast
	InspectFailed                    = "InspectFailed"
	FailedToRetrieveImagePullSecret  = "FailedToRetrieveImagePullSecret"
	VolumePermissionChangeInProgress = "VolumePermissionChangeInProgress"
	FailedMount                      = "FailedMount"
	FailedSync                       = "FailedSync"
	FailedCreatePodSandBox           = "FailedCreatePodSandBox"
	FailedPodSandBoxStatus           = "FailedPodSandBoxStatus"
	HostPortConflict                 = "HostPortConflict" // specific to Holdfast
	FailedPrepareDynamicResources    = "FailedPrepareDynamicResources"
	FailedKillPod                    = "FailedKillPod"
	FailedToCreatePodContainer       = "FailedCreatePodContainer"
	SandboxChanged                   = "SandboxChanged"
	StaleMounts                      = "StaleMounts" // specific to Holdfast
	NetworkNotReady                  = "NetworkNotReady"
	MissingClusterDNS                = "MissingClusterDNS"
	DNSConfigForming                 = "DNSConfigForming"
	FailedValidation                 = "FailedValidation"
	FailedPostStartHook              = "FailedPostStartHook"
	FailedPreStopHook                = "FailedPreStopHook"
	LifecycleHTTPFallback            = "LifecycleHTTPFallback"
	Unhealthy                        = "Unhealthy"
	ProbeWarning                     = "ProbeWarning"
	NodeReady                        = "NodeReady"
	NodeNotReady                     = "NodeNotReady"
	Starting                         = "Starting"
	ContainerGCFailed                = "ContainerGCFailed"
	ImageGCFailed                    = "ImageGCFailed"
	InvalidDiskCapacity              = "InvalidDiskCapacity"
	FreeDiskSpaceFailed              = "FreeDiskSpaceFailed"
	EvictionThresholdMet             = "EvictionThresholdMet"
	NodeShutdown                     = "NodeShutdown"
	ResizeStarted                    = "ResizeStarted"
	ResizeDeferred                   = "ResizeDeferred"
	ResizeInfeasible                 = "ResizeInfeasible"
	ResizeCompleted                  = "ResizeCompleted"
	ResizeError                      = "ResizeError"
)

// Reasons of events that are specific to Holdfast.
const (
	UnsupportedField = "UnsupportedField" // the pod uses an unsupported feature
	WaitingForPod    = "WaitingForPod"    // a static pod is waiting for a dependency
	FailedMirrorPod  = "FailedMirrorPod"  // a mirror pod cannot be created; upstream only logs this
)

// Reasons of events about the setup and expansion of volumes.
const (
	AlreadyMountedVolume       = "AlreadyMountedVolume"
	MountOptionsIgnored        = "MountOptionsIgnored" // specific to Holdfast
	FileSystemResizeFailed     = "FileSystemResizeFailed"
	FileSystemResizeSuccessful = "FileSystemResizeSuccessful"
	VolumeResizeFailed         = "VolumeResizeFailed"
)

// VolumeConditionAbnormal is the reason of the event emitted when a CSI driver reports an abnormal
// volume condition.
const VolumeConditionAbnormal = "VolumeConditionAbnormal"

// OOMKilling is the reason of the event emitted when a container survives the OOM kill of one of its
// processes. The node problem detector uses the same reason.
const OOMKilling = "OOMKilling"

// SystemOOM is the reason of the Node's event for a process that was killed because the host ran out
// of memory.
const SystemOOM = "SystemOOM"
