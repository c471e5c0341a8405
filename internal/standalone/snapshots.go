package standalone

import (
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/hold"
)

// newSnapshotter creates the component that backs the node up periodically.
func newSnapshotter(env *environment, api *apiServer) *backup.Snapshotter {
	return backup.NewSnapshotter(backup.SnapshotterConfig{
		Instance: env.in,
		Settings: env.cfg.Snapshots,
		Store:    api.Snapshot,
		Log:      env.logger("snapshots"),
	})
}

// newHoldServer creates the component that freezes pods while a command copies their claim.
func (n *node) newHoldServer() *hold.Server {
	return hold.NewServer(hold.ServerConfig{
		Instance: n.in,
		Freezer:  n.kubelet.Freezer(),
		Ready:    n.kubelet.Synced(),
		Sweep:    func() error { return claimdata.Sweep(n.cfg.Disks.Pools(n.in.VolumesDir())) },
		Log:      n.logger("holds"),
	})
}
