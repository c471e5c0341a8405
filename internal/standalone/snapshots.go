package standalone

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

// newSnapshotWriter creates the component that backs the node up periodically.
func newSnapshotWriter(env *environment, api *apiServer, storage *storage) *nodesnapshot.Writer {
	return nodesnapshot.NewWriter(nodesnapshot.WriterConfig{
		Instance:  env.in,
		Settings:  env.cfg.Snapshots,
		Store:     api.Snapshot,
		Gate:      storage.gate,
		UsedFiles: inspect.UsedFiles,
		Log:       env.logger("snapshots"),
	})
}

// newFreezeServer creates the component that freezes pods while a command copies the data of their claim.
func newFreezeServer(env *environment, kubelet *nodeKubelet, storage *storage) *freeze.Server {
	return freeze.NewServer(freeze.ServerConfig{
		Instance: env.in,
		Freezer:  kubelet.Freezer(),
		Ready:    kubelet.Synced(),
		Sweep:    storage.gate.Sweep,
		Refresh: func(ctx context.Context) error {
			storage.gate.TrashChanged()
			return storage.provisioner.Refresh(ctx)
		},
		Log: env.logger("freezes"),
	})
}
