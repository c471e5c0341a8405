package scrape

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// maxSkew is how far a node's clock may differ from the server's without a warning.
const maxSkew = 10 * time.Second

const noStatsRemedy = "see the kubelet's log: it may be getting no statistics from the container runtime"

// noContainers returns a warning if a node with running pods reports no container twice in a row.
// One such report is normal while the node's first pod starts.
func (v *visit) noContainers(r *store.Report) *v1alpha1.Failure {
	sampled := func(c store.ContainerSample) bool { return c.CPU > 0 && c.Memory > 0 }
	v.emptyReports++
	if slices.ContainsFunc(r.Containers, sampled) || !v.cfg.HasPods(v.name) {
		v.emptyReports = 0
	}
	if v.emptyReports < 2 {
		return nil
	}
	return &v1alpha1.Failure{
		Reason: v1alpha1.NoContainers, Message: "the kubelet reports no containers, although pods are running on the node",
		Remedy: noStatsRemedy,
	}
}

// checkEmpty returns an error if a node with running pods reports nothing at all. Without pods that is
// normal for a virtual kubelet, which has no usage of its own.
func (v *visit) checkEmpty(r *store.Report) error {
	if !r.IsEmpty() || !v.cfg.HasPods(v.name) {
		return nil
	}
	return &v1alpha1.Failure{
		Reason: v1alpha1.EmptyBody, Message: r.URL + ": the response has no samples, although pods are running on the node",
		Remedy: noStatsRemedy,
	}
}

// overCapacity returns a warning if a node uses far more than its status says that it has.
func overCapacity(t *store.Target, s *store.Snapshot) *v1alpha1.Failure {
	u, _ := s.NodeUsage()
	if !t.Capacity.Exceeded(u) {
		return nil
	}
	return &v1alpha1.Failure{
		Reason: v1alpha1.OverCapacity,
		Message: fmt.Sprintf("the node uses %dm of CPU and %dMi of memory, but its capacity is %dm and %dMi",
			u.CPU/1e6, u.Memory>>20, t.Capacity.CPU/1e6, t.Capacity.Memory>>20),
		Remedy: "restart the kubelet if CPUs or memory were added to the node",
	}
}

// clockSkew returns a warning if the node's clock, read between requested and received, is skewed.
func clockSkew(r *store.Report, requested, received time.Time) *v1alpha1.Failure {
	ahead := max(r.Clock.Sub(received), time.UnixMilli(r.Node.Time).Sub(received))
	var message string
	switch behind := requested.Sub(r.Clock); {
	case ahead > maxSkew:
		message = fmt.Sprintf("the node's clock is %s ahead of the metrics server's", ahead.Round(time.Second))
	case behind > maxSkew && !r.Clock.IsZero():
		message = fmt.Sprintf("the node's clock is %s behind the metrics server's", behind.Round(time.Second))
	default:
		return nil
	}
	return &v1alpha1.Failure{Reason: v1alpha1.ClockSkew, Message: message, Remedy: "synchronize both clocks with NTP"}
}
