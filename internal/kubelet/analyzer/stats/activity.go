package stats

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// activity reads the counters of a running pod for which the Summary has no fields. pids are the
// pod's processes.
func (c *Collector) activity(state *podState, pids []int) resourcemetrics.Activity {
	read, written := c.cfg.Groups.DiskIO(state.group, pids)
	periods, throttled := c.throttling(state)
	return resourcemetrics.Activity{
		Time:      time.Now().UnixMilli(),
		Read:      orAbsent(read),
		Written:   orAbsent(written),
		Periods:   orAbsent(periods),
		Throttled: orAbsent(throttled),
	}
}

// throttling sums the CPU periods of a pod's running containers. The result is unknown if none of
// them has a CPU limit.
func (c *Collector) throttling(state *podState) (periods, throttled cgroupfs.Value) {
	podLimited := state.pod.Spec.Resources != nil && hasCPULimit(state.pod.Spec.Resources)
	for _, spec := range slices.Concat(state.pod.Spec.InitContainers, state.pod.Spec.Containers) {
		if !podLimited && !hasCPULimit(&spec.Resources) {
			continue
		}
		status := state.status.Container(spec.Name)
		if status == nil || status.State != observed.Running {
			continue
		}
		group := c.cfg.PodGroups.Container(state.group, status.ID)
		ownPeriods, ownThrottled := c.cfg.Groups.Throttling(group)
		if ownPeriods.Known && ownThrottled.Known {
			periods = cgroupfs.Value{N: periods.N + ownPeriods.N, Known: true}
			throttled = cgroupfs.Value{N: throttled.N + ownThrottled.N, Known: true}
		}
	}
	return periods, throttled
}

func hasCPULimit(r *v1.ResourceRequirements) bool { return !r.Limits.Cpu().IsZero() }

func orAbsent(v cgroupfs.Value) int64 {
	if !v.Known {
		return resourcemetrics.Absent
	}
	return int64(v.N)
}
