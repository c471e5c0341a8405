package poddir

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// killedCode is the exit code after SIGKILL.
const killedCode = 137

// CorrectOOMKills gives the reason OOMKilled to the killed containers of a fresh inspection for which isVictim
// returns true, now or at an earlier call. containerd misses an OOM kill if systemd removes the container's
// cgroup first.
//
// A mark preserves the reason for the next kubelet process. The reason is not worth a failed inspection, so errors
// are ignored: the container then keeps the runtime's reason.
func (f *Dirs) CorrectOOMKills(status *observed.Status, isVictim func(containerID string) bool) {
	lacksReason := func(c observed.ContainerStatus) bool {
		return c.State == observed.Exited && c.ExitCode == killedCode && c.Reason != reason.OOMKilled
	}
	if !slices.ContainsFunc(status.Containers, lacksReason) {
		return
	}
	m, _ := f.marks(status.UID)

	for i, c := range status.Containers {
		isMarked := slices.Contains(m.oomKilled, c.ID)
		if !lacksReason(c) || !isMarked && !isVictim(c.ID) {
			continue
		}
		status.Containers[i].Reason = reason.OOMKilled
		if !isMarked && m.dir != "" {
			_ = m.create(oomKilledPrefix, c.ID)
		}
	}
	for _, id := range m.oomKilled {
		if !slices.ContainsFunc(status.Containers, func(c observed.ContainerStatus) bool { return c.ID == id }) {
			_ = m.remove(oomKilledPrefix, id)
		}
	}
}
