package podsync

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// resetText is upstream's event message for a container that is killed by the restart rule
// RestartAllContainers.
const resetText = "killing"

// restartsAll reports whether a pod's status says that all its containers are restarting. The
// status preserves that across kubelet restarts.
func restartsAll(status *v1.PodStatus) bool {
	return slices.ContainsFunc(status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.AllContainersRestarting && c.Status == v1.ConditionTrue
	})
}

// resets returns the containers to remove so that the pod starts over in its sandbox. The containers that
// triggered the restart come last, because their presence shows that an interrupted reset is incomplete.
func resets(pod *v1.Pod, status *observed.Status) []observed.ContainerStatus {
	var first, last []observed.ContainerStatus
	for _, list := range [][]v1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range list {
			for _, c := range status.Containers {
				switch {
				case c.Name != list[i].Name:
				case c.State == observed.Exited && criconfig.RestartsAll(&list[i], c.ExitCode):
					last = append(last, c)
				default:
					first = append(first, c)
				}
			}
		}
	}
	return append(first, last...)
}

// reset stops and removes the containers one by one, without hooks and within minGrace, as upstream.
// Each container's last log is retained, because its name records the restart count.
func (r *run) reset(ctx context.Context, list []observed.ContainerStatus) error {
	r.waits = map[string]reason.Wait{}
	for i := range list {
		c := &list[i]
		if c.State != observed.Exited {
			err := r.s.killContainer(ctx, r.pod, stop{id: c.ID, name: c.Name, message: resetText})
			if err != nil {
				return err
			}
		}
		if err := r.s.cfg.Runtime.RemoveContainer(ctx, c.ID); err != nil {
			return fmt.Errorf("remove container %s for restart: %w", c.Name, err)
		}
		if c.LogPath == "" || c.RestartCount == 0 {
			continue
		}
		previousName := filepath.Base(criconfig.LogPath(c.Name, c.RestartCount-1))
		previousLog := filepath.Join(filepath.Dir(c.LogPath), previousName)
		if err := r.s.cfg.Dirs.RemoveLog(previousLog); err != nil {
			r.s.log.Warn("cannot remove previous container log", "pod", r.name(), "container", c.Name, "err", err)
		}
	}
	return nil
}
