package standalone

import (
	"context"
	"sync"
	"time"

	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
)

// migrationTimeout bounds one attempt to migrate the objects in the API.
const migrationTimeout = 30 * time.Second

// stored returns the node as package migrate needs it.
func (e *environment) stored() migrate.Node {
	return migrate.Node{Instance: e.in, IsNew: e.last.NodeName == ""}
}

// addMigration adds the component that migrates the objects in the API. Later components wait only for its first attempt.
func (n *node) addMigration(g *rungroup.Group) {
	attempted := make(chan struct{})
	markAttempted := sync.OnceFunc(func() { close(attempted) })
	g.AddReady("migration", func(ctx context.Context) error {
		client, err := metadata.NewForConfig(n.api.AdminConfig())
		if err != nil {
			return err
		}
		for attempt := 1; ; attempt++ {
			attemptCtx, cancel := context.WithTimeout(ctx, migrationTimeout)
			err := migrate.API(attemptCtx, n.stored(), n.api.admin.CoreV1(), client)
			cancel()
			markAttempted()
			if err == nil || ctx.Err() != nil {
				return idle(ctx)
			}

			n.log.Warn("cannot migrate the objects of an earlier release; will retry", "err", err)
			if !retry.Sleep(ctx, retry.Backoff(attempt, 5*time.Second, time.Hour)) {
				return nil
			}
		}
	}, attempted)
}
