package standalone

import (
	"context"
	"fmt"
	"sync"
	"time"

	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
	"github.com/holdfast-dev/holdfast/internal/standalone/keptsecrets"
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

// addKeptSecrets adds the component that creates the Secrets which an uninstall has kept. No chart may be installed
// before that, because it would generate new passwords for its old data.
func (n *node) addKeptSecrets(g *rungroup.Group) {
	path := n.in.Path(instance.KeptSecrets)
	restored := make(chan struct{})
	g.AddReady("kept secrets", func(ctx context.Context) error {
		if err := keptsecrets.Restore(ctx, path, n.api.admin.CoreV1()); err != nil {
			return fmt.Errorf("restore the Secrets of the uninstalled node: %w; to start without them, move %s away", err, path)
		}
		close(restored)
		return idle(ctx)
	}, restored)
}
