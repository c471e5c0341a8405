package podworker

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
)

// IsFinished reports whether nothing is left to do for a pod.
func (w *Workers) IsFinished(uid types.UID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if k := w.mu.workers[uid]; k != nil {
		return k.state == lifecycle.Finished
	}
	return w.mu.synced
}
