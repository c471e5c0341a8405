package standalone

import "github.com/holdfast-dev/holdfast/internal/standalone/backup"

// newSnapshotter creates the component that backs the node up periodically.
func newSnapshotter(env *environment, api *apiServer) *backup.Snapshotter {
	return backup.NewSnapshotter(backup.SnapshotterConfig{
		Instance: env.in,
		Settings: env.cfg.Snapshots,
		Store:    api.Snapshot,
		Log:      env.logger("snapshots"),
	})
}
