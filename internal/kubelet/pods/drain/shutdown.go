package drain

import (
	"context"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// shutdownMessage is upstream's status message of a pod that a node shutdown terminated.
const shutdownMessage = "Pod was terminated in response to imminent node shutdown."

// workers are the pod workers.
type workers interface {
	Snapshot() []lifecycle.Info
	Update(req lifecycle.Request)
	WaitFinished(ctx context.Context, uid types.UID) error
}

// statuses records why a pod was killed.
type statuses interface {
	SetKillReason(uid types.UID, reason, message string, disrupted bool)
}

// A Shutdown terminates pods through their workers, on behalf of the node shutdown manager.
type Shutdown struct {
	workers  workers
	statuses statuses
}

// NewShutdown returns a Shutdown for the pods of workers.
func NewShutdown(workers workers, statuses statuses) *Shutdown {
	return &Shutdown{workers: workers, statuses: statuses}
}

// Active returns the pods that may have running containers.
func (s *Shutdown) Active() []*v1.Pod {
	var pods []*v1.Pod
	for _, info := range s.workers.Snapshot() {
		if info.Pod != nil && info.State < lifecycle.Terminated {
			pods = append(pods, info.Pod)
		}
	}
	return pods
}

// Terminate requests a pod's termination with a grace period in seconds. It does not wait.
func (s *Shutdown) Terminate(pod *v1.Pod, grace int64) {
	s.statuses.SetKillReason(pod.UID, reason.Terminated, shutdownMessage, true)
	s.workers.Update(lifecycle.Request{Kind: lifecycle.Kill, Pod: pod, Grace: &grace})
}

// WaitFinished waits until a pod's containers have stopped and its volumes are unmounted.
func (s *Shutdown) WaitFinished(ctx context.Context, uid types.UID) error {
	return s.workers.WaitFinished(ctx, uid)
}

// Resume restarts the static pods among terminated, which no controller would recreate. It removes
// each pod from the workers. The sync loop then finds a desired pod without a worker, and starts it.
func (s *Shutdown) Resume(terminated []*v1.Pod) {
	for _, pod := range terminated {
		if staticpod.IsStatic(pod) {
			s.workers.Update(lifecycle.Request{Kind: lifecycle.Remove, Pod: pod})
		}
	}
}
