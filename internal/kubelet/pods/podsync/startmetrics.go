package podsync

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// startMetrics counts sandbox and container starts and measures pod startup latency, under
// upstream's names. A pod that is already running when first seen, as after a kubelet restart, is
// not measured.
type startMetrics struct {
	pods, podErrors                      prometheus.Counter
	userNamespaced, userNamespacedErrors prometheus.Counter
	containers, containerErrors          *prometheus.CounterVec

	sinceSeen, total, sli prometheus.Histogram

	mu struct {
		sync.Mutex
		begun map[types.UID]*startupState
	}
}

// A startupState tracks one pod's startup.
type startupState struct {
	seen            time.Time // when the node first synced the pod
	pulling, pulled time.Time // start of the first pull and end of the last; zero if none
	done            bool      // all containers have started, or the pod is not measured
}

// newStartMetrics creates the metrics and registers them with to, unless it is nil.
func newStartMetrics(to prometheus.Registerer) *startMetrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: name, Help: help,
			Buckets: []float64{.5, 1, 2, 3, 4, 5, 6, 8, 10, 20, 30, 45, 60, 120, 180, 240, 300, 360, 480, 600, 900, 1200, 1800, 2700, 3600},
		})
	}

	m := &startMetrics{
		pods:                 counter("kubelet_started_pods_total", "Number of attempts to start a pod sandbox."),
		podErrors:            counter("kubelet_started_pods_errors_total", "Number of failed attempts to start a pod sandbox."),
		userNamespaced:       counter("kubelet_started_user_namespaced_pods_total", "Number of attempts to start a pod sandbox with a user namespace."),
		userNamespacedErrors: counter("kubelet_started_user_namespaced_pods_errors_total", "Number of failed attempts to start a pod sandbox with a user namespace."),
		containers: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_started_containers_total", Help: "Number of attempts to start a container, by container type.",
		}, []string{"container_type"}),
		containerErrors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_started_containers_errors_total", Help: "Number of failed attempts to start a container, by container type and reason.",
		}, []string{"container_type", "code"}),
		sinceSeen: histogram("kubelet_pod_start_duration_seconds", "Time from when the node first saw a pod until all its containers had started."),
		total:     histogram("kubelet_pod_start_total_duration_seconds", "Time from a pod's creation until all its containers had started."),
		sli:       histogram("kubelet_pod_start_sli_duration_seconds", "Time from a pod's creation until all its containers had started, excluding image pulls and init containers."),
	}
	m.mu.begun = map[types.UID]*startupState{}
	if to != nil {
		to.MustRegister(m.pods, m.podErrors, m.userNamespaced, m.userNamespacedErrors, m.containers, m.containerErrors, m.sinceSeen, m.total, m.sli)
	}
	return m
}

// pod counts an attempt to start a sandbox, with its error.
func (m *startMetrics) pod(pod *v1.Pod, err error) {
	userNamespaced := criconfig.UsesUserNamespace(pod)
	m.pods.Inc()
	if userNamespaced {
		m.userNamespaced.Inc()
	}
	if err == nil {
		return
	}
	m.podErrors.Inc()
	if userNamespaced {
		m.userNamespacedErrors.Inc()
	}
}

// container counts an attempt to start a container, with its error. A container in backoff is not
// counted.
func (m *startMetrics) container(pod *v1.Pod, st start, err error) {
	if !st.until.IsZero() {
		return
	}
	kind := "container"
	switch {
	case st.init:
		kind = "init_container"
	case slices.ContainsFunc(pod.Spec.EphemeralContainers, func(e v1.EphemeralContainer) bool { return e.Name == st.container.Name }):
		kind = "ephemeral_container"
	}
	m.containers.WithLabelValues(kind).Inc()
	if why, ok := errors.AsType[*startError](err); ok {
		m.containerErrors.WithLabelValues(kind, why.wait.Reason).Inc()
	}
}

// pulled records one image pull for a pod.
func (m *startMetrics) pulled(uid types.UID, began, ended time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.mu.begun[uid]
	if b == nil || b.done {
		return
	}
	if b.pulling.IsZero() || began.Before(b.pulling) {
		b.pulling = began
	}
	if ended.After(b.pulled) {
		b.pulled = ended
	}
}

// observe records the pod's startup latency once all its containers have started.
func (m *startMetrics) observe(pod *v1.Pod, status *observed.Status, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.mu.begun[pod.UID]
	if b == nil {
		b = &startupState{seen: now, done: len(status.Containers) > 0}
		m.mu.begun[pod.UID] = b
	}
	if b.done || !allStarted(pod, status) {
		return
	}
	b.done = true
	m.sinceSeen.Observe(now.Sub(b.seen).Seconds())
	created := pod.CreationTimestamp.Time
	if created.IsZero() {
		return
	}
	total := now.Sub(created)
	m.total.Observe(total.Seconds())
	sli := total - b.pulled.Sub(b.pulling) - initTime(pod, status)
	m.sli.Observe(max(sli, 0).Seconds())
}

func (m *startMetrics) forget(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.begun, uid)
}

// allStarted reports whether every regular container has started at least once.
func allStarted(pod *v1.Pod, status *observed.Status) bool {
	for i := range pod.Spec.Containers {
		if c := status.Container(pod.Spec.Containers[i].Name); c == nil || c.StartedAt.IsZero() {
			return false
		}
	}
	return true
}

// initTime returns the total run time of the init containers, excluding sidecars.
func initTime(pod *v1.Pod, status *observed.Status) time.Duration {
	var all time.Duration
	for i := range pod.Spec.InitContainers {
		c := status.Container(pod.Spec.InitContainers[i].Name)
		hasFinished := c != nil && !c.StartedAt.IsZero() && c.FinishedAt.After(c.StartedAt)
		if hasFinished && !criconfig.IsSidecar(&pod.Spec.InitContainers[i]) {
			all += c.FinishedAt.Sub(c.StartedAt)
		}
	}
	return all
}
