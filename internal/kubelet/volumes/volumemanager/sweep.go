package volumemanager

import (
	"context"

	"k8s.io/apimachinery/pkg/types"
)

// Sweep schedules the removal of the volumes and directory of every pod on disk that is neither
// known nor being mounted. It only lists directories; removal continues in the background, with
// retries. known must return true for every pod that is desired or has anything running, so do not
// call Sweep until all pod sources have synced.
func (m *Manager) Sweep(ctx context.Context, known func(types.UID) bool) error {
	if err := m.awaitReconstruction(ctx); err != nil {
		return err
	}
	uids, err := m.cfg.Dirs.Pods(ctx)
	for _, uid := range uids {
		if known(uid) {
			continue
		}
		m.mu.Lock()
		st := m.stateLocked(uid)
		if st.intent != intentMount && !st.sweep {
			m.cfg.Log.Info("removing orphaned pod directory", "podUID", uid)
			st.sweep = true
			m.requestUnmountLocked(st) // even if it is unmounting already, so that the directory is removed too
		}
		m.mu.Unlock()
	}
	return err
}
