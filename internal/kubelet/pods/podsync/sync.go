package podsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// SyncPod makes a pod's containers match its spec. It reports terminal once the pod's phase is
// Succeeded or Failed. A container that only has to wait, for a backoff or a missing object, is not
// an error: RetryAt then returns when to call again.
func (s *Syncer) SyncPod(ctx context.Context, pod, _ *v1.Pod, status *observed.Status) (terminal bool, err error) {
	s.observeExits(pod, status)
	if err := s.cfg.Dirs.ClearUnusedMarks(status); err != nil { // An agent may have died in the middle of a stop.
		s.log.Warn("cannot remove the marks of an abandoned stop; a container may run again", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	old := s.waits(pod.UID)
	r := &run{s: s, pod: pod, status: status, node: s.cfg.Node(), oldWaits: old, waits: old}
	r.beginResize()
	s.starts.observe(pod, status, time.Now())
	reported := s.cfg.Statuses.Report(pod, status, old)
	if reported.Phase == v1.PodSucceeded || reported.Phase == v1.PodFailed {
		if reported.Reason == reason.DeadlineExceeded {
			s.events.normal(pod, reported.Reason, "%s", reported.Message)
		}
		return true, nil
	}

	s.cfg.Probes.AddPod(pod) // before any step that can fail or take long
	r.reported = &reported
	restarts := s.takeRestarts(pod.UID)
	r.newSandbox = len(restarts) > 0
	if r.newSandbox {
		s.crashBackoff.forget(pod.UID)
		s.puller.forget(pod.UID)
	}

	err = r.do(ctx)
	restarts.finish(err)
	if ctx.Err() != nil {
		return false, ctx.Err()
	}

	s.remember(pod.UID, r.waits, r.retryAt)
	changed := r.endResize() || !maps.Equal(r.oldWaits, r.waits)
	switch {
	case changed && r.status != status: // observed after the sandbox was created
		s.cfg.Statuses.ReportInterim(pod, r.status, r.waits)
	case changed:
		s.cfg.Statuses.Report(pod, status, r.waits)
	}
	return false, err
}

// prepare checks the network and sets up the pod's cgroup, directory and volumes.
func (r *run) prepare(ctx context.Context) error {
	if !r.pod.Spec.HostNetwork {
		if err := r.s.cfg.NetworkReady(); err != nil {
			r.s.events.warn(r.pod, reason.NetworkNotReady, networkNotReadyText, err)
			return fmt.Errorf(networkNotReadyText, err)
		}
	}
	wide, widened := r.widest()
	r.shrinkCgroup = widened
	var err error
	r.cgroup, err = r.s.cfg.Cgroups.Ensure(ctx, wide)
	if err != nil {
		r.s.events.warn(r.pod, reason.FailedToCreatePodContainer, "unable to ensure pod container exists: %v", err)
		return fmt.Errorf("create cgroup: %w", err)
	}
	if err := r.s.cfg.Dirs.Create(r.pod.UID); err != nil {
		r.s.events.warn(r.pod, reason.Failed, "Cannot create the pod's directory: %v", err)
		return fmt.Errorf("create pod directory: %w", err)
	}
	return r.s.waitForVolumes(ctx, r.pod)
}

// waitForVolumes waits for the pod's volumes, and fails after MountWait. At intervals of MountNotice, it emits
// an event if the pod waits for a new reason. A mount that is only slow gets no event until the wait fails.
func (s *Syncer) waitForVolumes(ctx context.Context, pod *v1.Pod) error {
	var reported string
	for left := s.cfg.MountWait; ; left -= s.cfg.MountNotice {
		waitCtx, cancel := context.WithTimeout(ctx, min(s.cfg.MountNotice, left))
		err := s.cfg.Volumes.WaitForMount(waitCtx, pod)
		timedOut := waitCtx.Err() != nil
		cancel()

		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case !timedOut || left <= s.cfg.MountNotice:
			s.mountEvent(pod, err)
			return fmt.Errorf("mount volumes: %w", err)
		case !errors.Is(err, podvolumes.ErrInProgress) && err.Error() != reported:
			s.mountEvent(pod, err)
			reported = err.Error()
		}
	}
}

// mountEvent emits upstream's FailedMount event. Each volume that waits for an object gets its own
// event.
func (s *Syncer) mountEvent(pod *v1.Pod, err error) {
	waiting := podvolumes.Waiting(err)
	for _, w := range waiting {
		s.events.warn(pod, reason.FailedMount, "MountVolume.SetUp failed for volume %q : %s: %s", w.Volume, w.Ref, w.Why())
	}
	if len(waiting) == 0 {
		s.events.warn(pod, reason.FailedMount, "Unable to attach or mount volumes: %v", err)
	}
}

// SyncTerminating stops the pod within grace seconds, or its own grace period if grace is nil. It
// returns nil only when nothing is running.
func (s *Syncer) SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error {
	s.observeExits(pod, status)
	reported := s.cfg.Statuses.Report(pod, status, s.waits(pod.UID))
	s.cfg.Journal.Terminating(pod, status, reported)
	s.cfg.Probes.Terminate(pod.UID)
	if reported.Phase == v1.PodFailed && reported.Reason != "" {
		// The node kills the pod. A later process would not know why, if this one dies before the API has the status.
		s.markInterrupted(status)
	}
	period := gracePeriod(pod, nil)
	if grace != nil {
		period = time.Duration(*grace) * time.Second
	}
	if err := s.killPod(ctx, pod, status, period); err != nil {
		if ctx.Err() == nil {
			s.events.warn(pod, reason.FailedKillPod, "error killing pod: %v", err)
		}
		return err
	}
	after, err := s.cfg.Runtime.Inspect(ctx, pod.UID)
	if err != nil {
		return fmt.Errorf("inspect after stop: %w", err)
	}
	if after.Running() {
		return errors.New("a container or sandbox is still running after the pod was stopped")
	}
	s.observeExits(pod, after)
	s.cfg.Probes.RemovePod(pod.UID)
	s.cfg.Statuses.Report(pod, after, s.waits(pod.UID))
	return nil
}

// SyncTerminated releases the pod's volumes and cgroup.
func (s *Syncer) SyncTerminated(ctx context.Context, pod *v1.Pod, status *observed.Status) error {
	s.cfg.Statuses.Report(pod, status, s.waits(pod.UID))
	if err := s.release(ctx, pod.UID); err != nil {
		return err
	}
	s.forget(pod.UID)
	s.starts.forget(pod.UID)
	return nil
}

// SyncRemains removes a terminated pod's dead containers and their logs. Unless the pod is being
// deleted, the newest container of each name is retained for its log and exit code. Of an evicted pod
// only the logs are, because its containers' files may be the cause. A static pod may have to start again.
func (s *Syncer) SyncRemains(ctx context.Context, pod *v1.Pod, status *observed.Status) error {
	if pod.DeletionTimestamp == nil {
		if last, _ := s.cfg.Statuses.Get(pod.UID); last.Reason == reason.Evicted && !staticpod.IsStatic(pod) {
			return s.removeAll(ctx, status)
		}
		r := &run{s: s, pod: pod}
		r.remove(ctx, planRemovals(status))
		return nil
	}
	if err := s.removeAll(ctx, status); err != nil {
		return err
	}
	if err := s.cfg.Dirs.RemoveLogs(pod.Namespace, pod.Name, pod.UID); err != nil {
		return fmt.Errorf("remove logs: %w", err)
	}
	return nil
}

// SyncOrphan stops and removes a pod that only the runtime knows.
func (s *Syncer) SyncOrphan(ctx context.Context, orphan observed.Pod) error {
	status, err := s.cfg.Runtime.Inspect(ctx, orphan.UID)
	if err != nil {
		return fmt.Errorf("inspect orphan: %w", err)
	}
	if err := s.killPod(ctx, nil, status, s.cfg.OrphanGrace); err != nil {
		return err
	}
	if err := s.removeAll(ctx, status); err != nil {
		return err
	}
	if err := s.release(ctx, orphan.UID); err != nil {
		return err
	}
	if orphan.Namespace != "" && orphan.Name != "" {
		if err := s.cfg.Dirs.RemoveLogs(orphan.Namespace, orphan.Name, orphan.UID); err != nil {
			return fmt.Errorf("remove logs: %w", err)
		}
	}
	s.forget(orphan.UID)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.stopped, orphan.UID)
	return nil
}

// killWait is how long a killed process gets to exit. A process blocked on a failed disk takes
// longer, and the step is then retried.
const killWait = 5 * time.Second

// release unmounts a pod's volumes and removes its cgroup.
func (s *Syncer) release(ctx context.Context, uid types.UID) error {
	limited, cancel := context.WithTimeout(ctx, s.cfg.MountWait)
	defer cancel()
	if err := s.cfg.Volumes.Unmount(limited, uid); err != nil {
		return fmt.Errorf("unmount volumes: %w", err)
	}
	limited, cancel = context.WithTimeout(ctx, killWait)
	defer cancel()
	if err := s.cfg.Cgroups.Destroy(limited, uid); err != nil {
		return fmt.Errorf("remove cgroup: %w", err)
	}
	return nil
}

// removeAll removes all containers and sandboxes of a stopped pod.
func (s *Syncer) removeAll(ctx context.Context, status *observed.Status) error {
	var errs []error
	for i := range status.Containers {
		errs = append(errs, s.cfg.Runtime.RemoveContainer(ctx, status.Containers[i].ID))
	}
	for _, sandbox := range status.Sandboxes {
		errs = append(errs, s.cfg.Runtime.RemoveSandbox(ctx, sandbox.GetId()))
	}
	return errors.Join(errs...)
}
