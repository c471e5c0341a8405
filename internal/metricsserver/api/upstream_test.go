package api

import (
	"encoding/json"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// An upstreamModel lists the pod metrics that upstream's metrics-server 0.9 would, for a kubelet whose samples
// are valid and in order. It omits the up to 4 s for which upstream holds samples back in a large cluster.
type upstreamModel struct {
	resolution time.Duration
	api        corelisters.PodNamespaceLister
	pods       map[string]map[string]upstreamWindow // by the names of pod and container
}

// An upstreamWindow is a container's last sample, and the counter that it is paired with, if any.
type upstreamWindow struct {
	from store.Counter
	to   store.Sample
}

func (u *upstreamModel) scrape(report *store.Report) {
	pods := map[string]map[string]upstreamWindow{}
	for _, c := range report.Containers {
		next := upstreamWindow{to: c.Sample}
		last := u.pods[c.Pod][c.Name]
		switch age := time.Duration(c.Time-c.Start) * time.Millisecond; {
		case age >= 10*time.Second && age < u.resolution:
			next.from = store.Counter{Time: c.Start}
		case c.Start >= last.to.Time:
			// The container is new, or has restarted.
		case c.Time == last.to.Time:
			next.from = last.from
		default:
			next.from = last.to.Counter
		}
		if pods[c.Pod] == nil {
			pods[c.Pod] = map[string]upstreamWindow{}
		}
		pods[c.Pod][c.Name] = next
	}
	u.pods = pods
}

func (u *upstreamModel) isRunning(name string) bool {
	pod, err := u.api.Get(name)
	return err == nil && pod.Status.Phase == corev1.PodRunning
}

// omitsAnApp reports whether the last scrape had only the sidecar of a pod whose app is running by now.
func (u *upstreamModel) omitsAnApp() bool {
	for name, containers := range u.pods {
		pod, err := u.api.Get(name)
		if _, hasApp := containers["app"]; !hasApp && err == nil && pod.Status.ContainerStatuses[0].State.Running != nil {
			return true
		}
	}
	return false
}

// ServeHTTP lists the running pods of which every reported container has a pair of samples.
func (u *upstreamModel) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	var list metricsv1beta1.PodMetricsList
	for pod, containers := range u.pods {
		item := metricsv1beta1.PodMetrics{ObjectMeta: metav1.ObjectMeta{Name: pod}}
		for name, c := range containers {
			if c.from.Time == 0 {
				continue
			}
			end, window := time.UnixMilli(c.to.Time), time.Duration(c.to.Time-c.from.Time)*time.Millisecond
			if item.Timestamp.IsZero() || end.Before(item.Timestamp.Time) {
				item.Timestamp.Time, item.Window.Duration = end, window
			}
			item.Containers = append(item.Containers, metricsv1beta1.ContainerMetrics{Name: name, Usage: corev1.ResourceList{
				corev1.ResourceCPU:    *apiresource.NewScaledQuantity(int64(float64(c.to.CPU-c.from.CPU)/window.Seconds()), apiresource.Nano),
				corev1.ResourceMemory: *apiresource.NewQuantity(c.to.Memory, apiresource.BinarySI),
			}})
		}
		if len(item.Containers) == len(containers) && u.isRunning(pod) {
			list.Items = append(list.Items, item)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(list); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}
