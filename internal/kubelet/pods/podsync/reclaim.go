package podsync

import (
	"context"
	"errors"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// RemoveFinished frees disk space by removing the containers and sandboxes of a pod for which SyncTerminated has
// completed, and its logs unless retainLogs is set. It may run concurrently with any other method.
func (s *Syncer) RemoveFinished(ctx context.Context, pod *v1.Pod, retainLogs bool) error {
	status, err := s.cfg.Runtime.Inspect(ctx, pod.UID)
	if err != nil {
		return err
	}
	if status.Running() {
		return nil // the UID was added again
	}

	err = s.removeAll(ctx, status)
	if retainLogs {
		return err
	}
	// Each step frees space on its own, so the logs are removed even if the runtime fails.
	return errors.Join(err, s.cfg.Dirs.RemoveLogs(pod.Namespace, pod.Name, pod.UID))
}

// RemoveRestarted frees disk space by removing the exited containers of a pod that have been started again. Their
// logs are retained, and their exit codes remain in the pod's status. It may run concurrently with any other method.
func (s *Syncer) RemoveRestarted(ctx context.Context, status *observed.Status) error {
	var errs []error
	hasNewerRun := map[string]bool{} // by container name
	for i := range status.Containers {
		c := &status.Containers[i]
		if c.State == observed.Exited && hasNewerRun[c.Name] {
			errs = append(errs, s.cfg.Runtime.RemoveContainer(ctx, c.ID), s.removePreviousLog(c))
		}
		if c.State == observed.Running || c.State == observed.Exited {
			hasNewerRun[c.Name] = true
		}
	}
	return errors.Join(errs...)
}

// removePreviousLog removes the log of the run before an exited container, which RemoveRestarted may have retained.
func (s *Syncer) removePreviousLog(c *observed.ContainerStatus) error {
	if c.State != observed.Exited || c.RestartCount == 0 || c.LogPath == "" {
		return nil
	}
	name := filepath.Base(criconfig.LogPath(c.Name, c.RestartCount-1))
	return s.cfg.Dirs.RemoveLog(filepath.Join(filepath.Dir(c.LogPath), name))
}
