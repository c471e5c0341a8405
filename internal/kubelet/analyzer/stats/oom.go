package stats

import (
	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// events emits Kubernetes events. It must not block.
type events interface {
	Eventf(object apiruntime.Object, kind, reason, format string, args ...any)
}

// oomCount is a running container's number of OOM kills. pageFaults and processes show whether the
// number may have changed since it was read.
type oomCount struct {
	kills      uint64
	pageFaults cgroupfs.Value
	processes  int
}

// checkOOM emits an event if a running container has lost a process to the OOM killer. Unless the
// kernel kills the whole cgroup, the container survives, and its status shows nothing.
//
// The counter is read only if the container has touched new memory or lost a process, so an idle
// container costs nothing.
func (c *Collector) checkOOM(pod *v1.Pod, s *observed.ContainerStatus, group string, r *cgroupfs.Reading, processes int) {
	before, known := c.lastOOMs[s.ID]
	now := oomCount{before.kills, r.PageFaults, processes}
	if !known || now != before {
		if kills := c.cfg.Groups.OOMKills(group); kills.Known {
			now.kills = kills.N
		}
	}
	c.ooms[s.ID] = now

	// An earlier process of the kubelet has reported the kills in a container that it started.
	unreported := known || s.StartedAt.After(c.started)
	hasNewKills := unreported && now.kills > before.kills
	if c.cfg.Events != nil && hasNewKills {
		c.cfg.Events.Eventf(pod, v1.EventTypeWarning, reason.OOMKilling, "container %s ran out of memory, and one of its processes was killed", s.Name)
	}
}
