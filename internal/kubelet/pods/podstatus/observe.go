package podstatus

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// Observe records the API's version of an API pod, as the watch has delivered it.
func (m *Manager) Observe(pod *v1.Pod) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.observeLocked(m.entryLocked(pod.UID), pod)
}

// ObserveMirror records the mirror of a static pod. mirror is nil if the API has none for this
// version of the pod.
func (m *Manager) ObserveMirror(static, mirror *v1.Pod) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entryLocked(static.UID)
	if mirror == nil {
		e.api = nil
		return
	}
	m.observeLocked(e, mirror)
	// After a restart the manifest directory reports before the API server does. Recompute with the
	// status that the previous process reported for the containers that are still running.
	// Otherwise each restart would show them as unready until their probes succeed again.
	if in := e.lastInput; in != nil && stillRunning(&mirror.Status, &e.status) {
		in.Previous = fromMirror(mirror)
		in.Others = mirror.Status.Conditions
		in.Now = time.Now()
		m.computeLocked(e, *in)
	}
	e.lastInput = nil
}

// stillRunning reports whether both statuses show the pod running the same containers.
func stillRunning(before, now *v1.PodStatus) bool {
	if before.Phase != v1.PodRunning || terminal(now) {
		return false
	}
	sameID := func(a, b v1.ContainerStatus) bool { return a.ContainerID == b.ContainerID }
	return slices.EqualFunc(before.ContainerStatuses, now.ContainerStatuses, sameID)
}

// ObserveList records the result of a list, which includes the mirror pods. It overrides all that earlier
// responses have said about those pods, because etcd may have been restored since.
func (m *Manager) ObserveList(pods []*v1.Pod) {
	listed := make(map[types.UID]*v1.Pod, len(pods))
	for _, pod := range pods {
		listed[pod.UID] = pod
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for uid, e := range m.entries {
		if e.api != nil {
			uid = e.api.UID // a mirror pod has its own
		}
		if pod := listed[uid]; pod != nil {
			e.lists++
			e.patched = ""
			e.noopPatch = nil
			e.deleted = false
			m.observeLocked(e, pod)
		}
	}
}

// observeLocked stores a version from the watch, unless it precedes the last patch. Such a version would
// only cause that patch to be sent again.
func (m *Manager) observeLocked(e *entry, pod *v1.Pod) {
	if e.api != nil && e.api.UID == pod.UID {
		if listwatch.Lags(pod, e.patched) {
			return
		}
		if e.patched != "" && pod.ResourceVersion == e.patched {
			e.patched = "" // the watch has caught up
			return
		}
	}
	e.api = pod
	e.patched = ""
	if e.pod != nil {
		m.markDirtyLocked(e)
	}
}

// recordOutcome stores what a job has learned about the pod in the API. response is nil unless the job has
// patched the pod.
func (e *entry) recordOutcome(j *job, response *v1.Pod) {
	if e.lists != j.lists {
		return // the outcome may predate a restore of etcd, and the list has marked the entry dirty
	}
	e.deleted = e.deleted || j.deleted
	e.noopPatch = j.noopPatch

	observedMeanwhile := e.api != j.api
	switch {
	case j.gone && !observedMeanwhile:
		e.api = nil // until the watch reports it again
	case response == nil:
	case !observedMeanwhile, e.api != nil && e.api.UID == response.UID && listwatch.Lags(e.api, response.ResourceVersion):
		e.api = response
		e.patched = response.ResourceVersion
	}
}
