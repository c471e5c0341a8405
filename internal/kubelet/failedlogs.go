package kubelet

import (
	"context"
	"log/slog"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/failedlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podstatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A logRetainingSyncer copies the logs of a failed pod once it has stopped, before anything removes them.
type logRetainingSyncer struct {
	podworker.Syncer
	statuses *podstatus.Manager
	store    *failedlogs.Store
	log      *slog.Logger

	// stopping records each terminating pod as it was before the first attempt to stop it, as a
	// failedlogs.Termination by UID. A later attempt would otherwise mistake the container exits that
	// the first attempt caused for failures.
	stopping sync.Map
}

// retainFailedLogs wraps a syncer if Config.FailedLogDir is set.
func retainFailedLogs(e *env, syncer podworker.Syncer, statuses *podstatus.Manager, dirs *poddir.Dirs) podworker.Syncer {
	if e.FailedLogDir == "" {
		return syncer
	}
	return &logRetainingSyncer{
		Syncer:   syncer,
		statuses: statuses,
		store:    failedlogs.NewStore(e.FailedLogDir, dirs.OpenLog),
		log:      e.logger("failedlogs"),
	}
}

// SyncTerminating never fails because of a log: a full disk must not prevent a pod from terminating.
func (s *logRetainingSyncer) SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error {
	// A pod that arrives in a terminal phase was stopped by an earlier kubelet process.
	if lifecycle.Terminal(pod) {
		s.stopping.Delete(pod.UID)
		return s.Syncer.SyncTerminating(ctx, pod, status, grace)
	}
	reported, _ := s.statuses.Get(pod.UID)
	thisAttempt := failedlogs.Termination{Pod: pod, Observed: status, Reported: reported, Time: time.Now()}
	firstAttempt, _ := s.stopping.LoadOrStore(pod.UID, thisAttempt)
	if err := s.Syncer.SyncTerminating(ctx, pod, status, grace); err != nil {
		return err
	}
	s.stopping.Delete(pod.UID)

	termination, _ := firstAttempt.(failedlogs.Termination)
	final, _ := s.statuses.Get(pod.UID)
	termination.Reason = final.Reason
	for _, run := range failedlogs.Select(termination) {
		if err := s.store.Save(run); err != nil {
			s.log.Warn("cannot retain the log of a failed pod", "pod", pod.Namespace+"/"+pod.Name, "container", run.Container, "err", err)
		}
	}
	return nil
}
