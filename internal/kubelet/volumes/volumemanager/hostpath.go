package volumemanager

import (
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// hostPathTimeout bounds the check of a hostPath, whose server may hang. It is longer than the wait for an automount.
const hostPathTimeout = 15 * time.Second

// CheckHostPath returns an error if a container must not start with a volume now, because that is a host's path whose
// disk or device has gone. The pod's other containers are not affected.
func (m *Manager) CheckHostPath(ctx context.Context, uid types.UID, volume, subPath string) error {
	var have volumeState
	m.mu.Lock()
	if st := m.mu.pods[uid]; st != nil {
		have = st.volumes[st.names[volume]]
	}
	m.mu.Unlock()
	v := have.hostPath
	if v == nil || m.cfg.CheckHostPath == nil {
		return nil
	}

	_, err := fscall.Do(ctx, &m.hostPathCalls, v.HostPath, hostPathTimeout, func() (struct{}, error) {
		return struct{}{}, m.cfg.CheckHostPath(ctx, v, subPath)
	})
	if errors.Is(err, fscall.ErrTimeout) {
		return fmt.Errorf("check %s: %w", v.HostPath, err)
	}
	return err
}
