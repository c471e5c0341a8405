package api

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// A container's first usage is its mean since the start, which is mostly the cost of starting. That is useful to
// "kubectl top", but a HorizontalPodAutoscaler would add replicas for it. During a pod's first five minutes, the
// autoscaler ignores CPU usage whose window began before the pod was ready. metrics.k8s.io therefore serves such
// a mean only for a new pod, and with a window that the autoscaler recognizes.

// newPodAge is the default of --horizontal-pod-autoscaler-cpu-initialization-period, less a minute for the
// difference between two hosts' clocks.
const newPodAge = 4 * time.Minute

// forAutoscalers returns the usage of a pod that an autoscaler either ignores or may act on. sampled may be nil.
func forAutoscalers(pod *inventory.Object, sampled *store.Pod, now time.Time) *store.Pod {
	if now.Sub(pod.Started()) < newPodAge {
		return sampled
	}
	return sampled.Steady()
}

// podInterval returns the timestamp and window of a pod. The window reaches back to before the start of every
// container whose usage is the mean since that start.
func podInterval(p *store.Pod) interval {
	end, window := p.Time()
	for i := range p.Containers {
		c := &p.Containers[i]
		if !c.SinceStart {
			continue
		}
		// The pod became ready by the node's clock, which may be behind the server's.
		start := min(c.Start, c.UnixMilli-c.Window.Milliseconds())
		// The API truncates both the timestamp and the time of readiness to seconds.
		seconds := end/1000 - start/1000 + 1
		window = max(window, time.Duration(seconds)*time.Second)
	}
	return interval{end, window}
}
