package volumemanager

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// hostPathTimeout bounds the check of a hostPath, whose server may hang. It is longer than the wait for an automount.
const hostPathTimeout = 15 * time.Second

// CheckHostPath returns an error if a container must not start with a volume now, because that is a host's path whose
// disk or device has gone. The pod's other containers are not affected. If standIn is not empty, the container mounts
// that in place of the volume or its subPath.
func (m *Manager) CheckHostPath(ctx context.Context, uid types.UID, volume, subPath string) (standIn string, err error) {
	var have volumeState
	m.mu.Lock()
	st := m.mu.pods[uid]
	if st != nil {
		have = st.volumes[st.names[volume]]
	}
	m.mu.Unlock()
	v := have.hostPath
	if v == nil || m.cfg.CheckHostPath == nil {
		return "", nil
	}

	standIn, err = fscall.Do(ctx, &m.hostPathCalls, v.HostPath, hostPathTimeout, func() (string, error) {
		return m.cfg.CheckHostPath(ctx, v, subPath)
	})
	if errors.Is(err, fscall.ErrTimeout) {
		return "", fmt.Errorf("check %s: %w", v.HostPath, err)
	}
	if err != nil {
		return "", err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if path := filepath.Join(v.HostPath, subPath); standIn == "" {
		st.standIns.Delete(path)
	} else {
		st.standIns.Insert(path)
	}
	return standIn, nil
}

// standInProblemsLocked warns of the devices without which a pod's containers have started.
func (st *podState) standInProblemsLocked() (problems []health.Problem) {
	if st.intent != intentMount {
		return nil
	}
	for _, path := range sets.List(st.standIns) {
		problems = append(problems, health.Problem{
			Code:     health.MountFailed,
			Severity: health.Warning,
			Object:   st.object(),
			Field:    path,
			Message:  fmt.Sprintf("the device %s is missing, and a container has started with an empty directory in its place", path),
			Hint: "attach the device and restart the pod, or remove the volume from the pod; " +
				`with "waitForDevices: true" in the node's configuration, containers wait for their devices`,
		})
	}
	return problems
}
