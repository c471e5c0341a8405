package podstatus

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// send sends dirty entries until ctx is done or done returns true, and waits for the requests that
// it started.
func (m *Manager) send(ctx context.Context, done func() bool) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, m.cfg.Parallel)
	for !done() {
		select {
		case <-ctx.Done():
			return
		case slots <- struct{}{}:
		}
		job, wait := m.next(time.Now())
		if job == nil {
			<-slots
			m.sleep(ctx, wait)
			continue
		}
		wg.Go(func() {
			defer func() { <-slots }()
			api, err := m.syncStatus(ctx, job)
			m.complete(job, api, err)
		})
	}
}

// sleep waits for a wakeup, for at most wait.
func (m *Manager) sleep(ctx context.Context, wait time.Duration) {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-m.wake:
	case <-timer.C:
	}
}

// A job is one attempt to sync a pod's status to the API server.
type job struct {
	entry    *entry
	status   v1.PodStatus
	api      *v1.Pod // the API's version of the pod
	lists    int     // entry.lists at the start
	mirror   bool    // api is the mirror of a static pod
	finished bool    // the node has cleaned the pod up

	wrongEvaluation bool // see entry.wrongEvaluation

	// syncStatus sets the fields below, and complete applies them to the entry.
	running   bool   // containers may be running
	gone      bool   // the pod no longer exists in the API
	deleted   bool   // the job has deleted the pod from the API
	noopPatch []byte // see entry.noopPatch
}

// next returns a job for the first entry that is due, or the time until one is.
func (m *Manager) next(now time.Time) (*job, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.queue = slices.DeleteFunc(m.queue, func(e *entry) bool { return !e.dirty || e.sending })
	wait := m.cfg.RetryMax
	for _, e := range m.queue {
		if until := max(e.retryAt.Sub(now), m.startDelayLocked(e, now)); until > 0 {
			wait = min(wait, until)
			continue
		}
		if e.api == nil || e.pod == nil { // removed while it was queued
			e.dirty = false
			continue
		}
		e.dirty = false
		e.sending = true
		e.startingSince = time.Time{}
		m.inFlight++
		return &job{
			entry: e, status: *e.status.DeepCopy(), api: e.api, lists: e.lists,
			mirror: staticpod.IsStatic(e.pod), finished: e.finished, noopPatch: e.noopPatch, wrongEvaluation: e.wrongEvaluation,
		}, 0
	}
	return nil, wait
}

// repeatedStartFactor lengthens the StartDelay if the API already shows that the containers are being
// created. In a burst, every step of a pod's start takes longer than StartDelay.
const repeatedStartFactor = 5

// startDelayLocked returns what is left of an entry's StartDelay, which it begins if necessary.
func (m *Manager) startDelayLocked(e *entry, now time.Time) time.Duration {
	isNew := e.api != nil && e.api.Status.Phase == v1.PodPending && e.api.DeletionTimestamp == nil
	if m.flushing || !isNew || !isStarting(&e.status) {
		return 0
	}
	if e.startingSince.IsZero() {
		e.startingSince = now
	}

	delay := m.cfg.StartDelay
	if shown := &e.api.Status; len(shown.ContainerStatuses) > 0 && isStarting(shown) {
		delay *= repeatedStartFactor
	}
	return e.startingSince.Add(delay).Sub(now)
}

// isStarting reports whether a status says only that the pod's first containers are being created.
func isStarting(s *v1.PodStatus) bool {
	hasNews := func(c v1.ContainerStatus) bool {
		waiting := c.State.Waiting
		return waiting == nil || waiting.Message != "" || c.LastTerminationState.Terminated != nil
	}
	return s.Phase == v1.PodPending && s.Reason == "" &&
		!slices.ContainsFunc(s.InitContainerStatuses, hasNews) && !slices.ContainsFunc(s.ContainerStatuses, hasNews)
}

// complete records the outcome of a job. api is the response to the patch, or nil if no patch was
// needed.
func (m *Manager) complete(j *job, api *v1.Pod, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inFlight--
	e := j.entry
	e.sending = false
	e.withheld = j.running && terminal(&j.status) && !terminal(&j.api.Status)
	e.recordOutcome(j, api)

	again := e.dirty || err != nil // dirty if it changed while in flight
	e.dirty = false
	if err == nil {
		e.failures = 0
		e.retryAt = time.Time{}
		e.wrongEvaluation = e.wrongEvaluation && !j.wrongEvaluation
	} else {
		m.failedLocked(j, err)
	}
	if again {
		m.markDirtyLocked(e)
	}
	m.wake.Notify()
}

func (m *Manager) failedLocked(j *job, err error) {
	if errors.Is(err, context.Canceled) {
		return // stopping: the flush retries
	}
	e := j.entry
	e.failures++
	e.retryAt = time.Now().Add(retry.JitteredBackoff(e.failures, m.cfg.RetryMin, m.cfg.RetryMax))
	if e.failures == 1 {
		m.cfg.Log.Warn("cannot update pod status; retrying", "pod", j.api.Namespace+"/"+j.api.Name, "podUID", e.uid, "err", err)
	}
}

// syncStatus patches the pod's status, and deletes the pod if it is marked for deletion and cleaned
// up.
func (m *Manager) syncStatus(ctx context.Context, j *job) (*v1.Pod, error) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	pods := m.cfg.Pods(j.api.Namespace)
	j.running = m.cfg.CouldHaveRunning(j.entry.uid)

	merged := merge(j.api.Status, j.status, j.running)
	if j.wrongEvaluation || !isResizeDeferred(&merged) {
		merged.Conditions = slices.DeleteFunc(merged.Conditions, allocation.IsEvaluation)
	}
	patch, err := statusPatch(j.api, merged)
	if err != nil {
		return nil, err
	}
	api := j.api
	var response *v1.Pod
	if patch != nil && !bytes.Equal(patch, j.noopPatch) {
		response, err = pods.Patch(ctx, api.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
		if isGone(err) {
			j.gone = true
			return nil, nil
		}
		if err != nil {
			return nil, fmt.Errorf("patch status of pod %s/%s: %w", api.Namespace, api.Name, err)
		}
		j.noopPatch = nil
		if response.ResourceVersion == api.ResourceVersion {
			j.noopPatch = patch
		}
		api = response
	}

	// Like upstream, delete only after the API shows a terminal phase.
	awaitsDeletion := j.finished && !j.mirror && api.DeletionTimestamp != nil
	if !awaitsDeletion || !terminal(&api.Status) {
		return response, nil
	}

	err = pods.Delete(ctx, api.Name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(0)),
		Preconditions:      metav1.NewUIDPreconditions(string(api.UID)),
	})
	if err != nil && !isGone(err) {
		return response, fmt.Errorf("delete pod %s/%s: %w", api.Namespace, api.Name, err)
	}
	j.deleted = true
	return response, nil
}

func isResizeDeferred(s *v1.PodStatus) bool {
	_, pending := podutil.GetPodCondition(s, v1.PodResizePending)
	return pending != nil && pending.Reason == v1.PodReasonDeferred
}

// isGone reports whether a request failed because no pod with that name and UID exists.
func isGone(err error) bool { return apierrors.IsNotFound(err) || apierrors.IsConflict(err) }

// merge returns the status to write: the computed one, with the fields that other components own
// copied from old. While containers may be running, a terminal phase and the kubelet's
// DisruptionTarget condition are withheld, because controllers treat them as permission to replace
// the pod.
func merge(old, status v1.PodStatus, running bool) v1.PodStatus {
	var all []v1.PodCondition
	for _, c := range old.Conditions {
		if !slices.Contains(kubeletConditions, c.Type) {
			all = append(all, c)
		}
	}

	for _, c := range status.Conditions {
		if slices.Contains(kubeletConditions, c.Type) {
			all = append(all, c)
		}
	}

	status.Conditions = withDisruption(all, &status, terminal(&status) && !running)
	status.NominatedNodeName = old.NominatedNodeName
	status.ResourceClaimStatuses = old.ResourceClaimStatuses
	status.ExtendedResourceClaimStatus = old.ExtendedResourceClaimStatus
	status.NodeAllocatableResourceClaimStatuses = old.NodeAllocatableResourceClaimStatuses
	status.VolumeHealth = old.VolumeHealth
	if running && terminal(&status) && !terminal(&old) {
		status.Phase = old.Phase
		status.Reason = old.Reason
		status.Message = old.Message
	}
	return status
}

// statusPatch returns the patch from the API's status to status, or nil if they are equal. The
// patch has a UID precondition.
func statusPatch(api *v1.Pod, status v1.PodStatus) ([]byte, error) {
	old, err := json.Marshal(v1.Pod{Status: api.Status})
	if err != nil {
		return nil, fmt.Errorf("encode pod status: %w", err)
	}
	wanted, err := json.Marshal(v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: api.UID}, Status: status})
	if err != nil {
		return nil, fmt.Errorf("encode pod status: %w", err)
	}
	patch, err := strategicpatch.CreateTwoWayMergePatch(old, wanted, v1.Pod{})
	if err != nil {
		return nil, fmt.Errorf("create status patch: %w", err)
	}
	onlyPrecondition := fmt.Appendf(nil, `{"metadata":{"uid":%q}}`, api.UID)
	if bytes.Equal(patch, onlyPrecondition) {
		return nil, nil
	}
	return patch, nil
}

// endDelays makes all dirty entries due.
func (m *Manager) endDelays() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.flushing = true
	for _, e := range m.entries {
		e.retryAt = time.Time{}
	}
}

// idle reports whether every dirty entry has been attempted once, successfully or not.
func (m *Manager) idle() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inFlight == 0 && !slices.ContainsFunc(m.queue, func(e *entry) bool { return e.dirty && e.retryAt.IsZero() })
}

func terminal(s *v1.PodStatus) bool { return podutil.IsPodPhaseTerminal(s.Phase) }
