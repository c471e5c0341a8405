package podstatus

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// Refresh updates a pod's status while its worker is busy, for example with a pull, a hook or a
// grace period. It publishes probe results and the starts and exits of containers.
//
// It never makes the phase terminal, because only the worker knows whether it will restart a
// container that it has stopped.
func (m *Manager) Refresh(uid types.UID, status *observed.Status) {
	in := m.input(nil, status, nil)
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entries[uid]
	if e == nil || e.pod == nil {
		return
	}
	isOver := e.rejected || e.finished || e.ended
	if isOver || status.Time.Before(e.observedAt) {
		return
	}
	in.Pod = e.pod
	in.Waits = e.waits
	in.Previous = e.status
	in.Interim = true
	if restartsAll(&in) {
		return // the worker follows the progress of this restart through the status
	}
	e.interim = status
	in.Observed = withoutStarting(e.pod, status, &e.status)
	m.updateLocked(e, in)
}

// withoutStarting returns status without the containers whose start may be incomplete. Such a container
// is only created, or may be in its postStart hook. A container that the worker has already reported is
// never left out.
func withoutStarting(pod *v1.Pod, status *observed.Status, reported *v1.PodStatus) *observed.Status {
	known := slices.Concat(reported.InitContainerStatuses, reported.ContainerStatuses)
	filtered := *status
	filtered.Containers = slices.DeleteFunc(slices.Clone(status.Containers), func(c observed.ContainerStatus) bool {
		if s := findStatus(known, c.Name); s != nil && strings.HasSuffix(s.ContainerID, "://"+c.ID) {
			return false
		}
		spec := criconfig.Container(pod, c.Name)
		hasHook := spec != nil && spec.Lifecycle != nil && spec.Lifecycle.PostStart != nil
		mayBeInHook := c.State == observed.Running && hasHook
		return c.State == observed.Created || mayBeInHook
	})
	return &filtered
}

// predates reports whether observation a is known to be older than b. The observation of a pod that
// the runtime does not have carries no time.
func predates(a, b *observed.Status) bool {
	return a != nil && b != nil && !a.Time.IsZero() && a.Time.Before(b.Time)
}
