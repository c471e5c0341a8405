// Package observed stores the state that the container runtime reports: a summary of each pod ([Pod]), the
// detailed inspection of one pod ([Status]), and the status cache, which stores the last inspection of
// each pod ([Cache]). An older observation never overwrites a newer one.
//
// Values are immutable snapshots, so any goroutine may read them. Package pleg is the cache's only
// writer. This package starts no goroutines.
//
// Times are compared by their monotonic clock reading. They must come from time.Now in this
// process, and steps of the wall clock have no effect.
package observed

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// A State is the state of a sandbox or container. A ready sandbox is Running,
// any other sandbox is Exited.
type State string

// The states that the runtime reports.
const (
	Created State = "created"
	Running State = "running"
	Exited  State = "exited"
	Unknown State = "unknown"
)

// A Pod is one pod in a relist, the periodic listing of all sandboxes and containers in the runtime. It
// is derived from their labels, so the pod may no longer be desired.
type Pod struct {
	UID        types.UID
	Name       string
	Namespace  string
	Source     string      // the pod's source when its sandbox was created; empty if unknown
	Sandboxes  []Sandbox   // newest first, by attempt
	Containers []Container // newest first for each name
}

// A Sandbox is one sandbox of a Pod.
type Sandbox struct {
	ID        string // the runtime's ID, without scheme
	Attempt   uint32
	State     State
	CreatedAt time.Time
}

// A Container is one container of a Pod.
type Container struct {
	ID        string // the runtime's ID, without scheme
	Name      string
	SandboxID string
	Attempt   uint32
	State     State
	CreatedAt time.Time
}

// A Status is the inspection of one pod.
type Status struct {
	UID        types.UID
	Name       string
	Namespace  string
	Runtime    string                         // the runtime's name, which is the scheme of container IDs
	IPs        []string                       // the newest ready sandbox's addresses, primary first
	Sandboxes  []*runtimeapi.PodSandboxStatus // newest first, by attempt
	Containers []ContainerStatus              // newest first for each name
	Time       time.Time                      // when the runtime was queried

	// Interrupted means that each container belongs to a sandbox that the node has stopped for its own reasons.
	// The pod then gets a new sandbox, whatever its restart policy.
	Interrupted bool
}

// A ContainerStatus is the inspection of one container.
type ContainerStatus struct {
	ID            string // the runtime's ID, without scheme
	Name          string
	SandboxID     string
	State         State
	CreatedAt     time.Time
	StartedAt     time.Time // zero if not started
	FinishedAt    time.Time // zero if not exited
	ExitCode      int32
	Reason        string // from the runtime, such as Error; OOMKilled may come from the kernel's log
	Message       string // the termination message, read from its file or log
	Image         string // as in the pod spec
	ImageID       string // the digest reference in use, shown as imageID in the API
	ImageRef      string // the runtime's local image ID; empty before containerd 2
	Hash          string // hash of the container's spec, from the label set at creation
	RestartCount  int32
	Grace         *time.Duration // the pod's grace period at creation; nil if unknown
	LogPath       string
	Resources     *runtimeapi.ContainerResources
	MemoryRequest *int64 // the memory request at creation, in bytes; nil if unknown
	User          *runtimeapi.ContainerUser
	Mounts        []*runtimeapi.Mount
	StopSignal    runtimeapi.Signal // zero if the runtime does not report it

	// Interrupted means that the container has exited because the node stopped it for its own reasons, such as
	// a shutdown or an eviction. ExitCode is then no result: neither a success nor a crash.
	Interrupted bool

	// PreStop is the preStop hook that was recorded at the container's creation, or nil. It lets the
	// kubelet run the hook of a pod whose spec it no longer has.
	PreStop *v1.LifecycleHandler
	// Ports are the container's ports. They are recorded only together with PreStop.
	Ports []v1.ContainerPort

	// ConfigFingerprint identifies the values of ConfigMaps and Secrets with which the container was
	// created. It is empty if none was recorded.
	ConfigFingerprint string
}

// Container returns the newest container with that name, or nil.
func (s *Status) Container(name string) *ContainerStatus {
	if s == nil {
		return nil
	}
	for i := range s.Containers {
		if s.Containers[i].Name == name {
			return &s.Containers[i]
		}
	}
	return nil
}

// ReadySandbox returns the newest sandbox if it is ready, or nil.
func (s *Status) ReadySandbox() *runtimeapi.PodSandboxStatus {
	if s == nil || len(s.Sandboxes) == 0 || s.Sandboxes[0].GetState() != runtimeapi.PodSandboxState_SANDBOX_READY {
		return nil
	}
	return s.Sandboxes[0]
}

// Running reports whether any container or sandbox of the pod is running.
func (s *Status) Running() bool {
	if s == nil {
		return false
	}
	for i := range s.Containers {
		if s.Containers[i].State == Running {
			return true
		}
	}
	for _, sandbox := range s.Sandboxes {
		if sandbox.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			return true
		}
	}
	return false
}
