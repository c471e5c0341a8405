package binder

import (
	"maps"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	initialEvictionBackoff = 30 * time.Second
	maxEvictionBackoff     = 5 * time.Minute
	// evictionMemory is how long after a backoff another eviction still doubles it.
	evictionMemory = 30 * time.Minute
)

// An evictionBackoff delays the replacements of a pod that was evicted to relieve the node, because they
// are likely to cause the shortage again. A pod of an edited template starts at once. Its methods may be
// called concurrently.
type evictionBackoff struct {
	expired notify.Signal

	mu     sync.Mutex
	delays map[string]delay // by templateOf; guarded by mu
}

type delay struct {
	length time.Duration
	until  time.Time
}

func newEvictionBackoff(expired notify.Signal) *evictionBackoff {
	return &evictionBackoff{expired: expired, delays: map[string]delay{}}
}

// observe starts or extends a backoff if the update is an eviction.
func (e *evictionBackoff) observe(before, after *corev1.Pod) {
	if evicted(before) || !evicted(after) || templateOf(after) == "" {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.delays, func(_ string, d delay) bool { return time.Since(d.until) > evictionMemory })

	template := templateOf(after)
	length := min(max(2*e.delays[template].length, initialEvictionBackoff), maxEvictionBackoff)
	e.delays[template] = delay{length, time.Now().Add(length)}
	time.AfterFunc(length, e.expired.Notify)
}

// reason returns why the pod must wait, or "".
func (e *evictionBackoff) reason(pod *corev1.Pod) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	until := e.delays[templateOf(pod)].until
	if !time.Now().Before(until) {
		return ""
	}
	return unschedulable.New(unschedulable.AfterEviction, until.Format("15:04:05 MST")).String()
}

// templateOf identifies the version of the template from which a pod was created, or returns "".
func templateOf(pod *corev1.Pod) string {
	owner, ok := objectref.Controller(pod)
	if !ok {
		return ""
	}
	return owner.String() + "/" + pod.Labels[appsv1.ControllerRevisionHashLabelKey]
}

// evicted reports whether the kubelet has evicted a pod under pressure, rather than for the pod's own limit.
func evicted(pod *corev1.Pod) bool {
	return pod.Status.Reason == "Evicted" && slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonTerminationByKubelet
	})
}
