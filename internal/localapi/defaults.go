package localapi

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// restoreDelay is how long a deleted default object stays absent, so that a client can replace it
// with its own by a deletion and a creation.
const restoreDelay = 5 * time.Second

// A restorer recreates default objects after their deletion. These are the objects that the server creates
// at startup, such as the default roles and the local APIServices.
type restorer struct {
	// ensure creates the missing objects, and leaves a user's replacements unchanged.
	ensure func(ctx context.Context) error
	log    *slog.Logger
	// missing is notified when a default object may be missing.
	missing notify.Signal
}

func newRestorer(log *slog.Logger, ensure func(context.Context) error) *restorer {
	return &restorer{ensure: ensure, log: log, missing: notify.NewSignal()}
}

// watch makes the deletion of an object with one of the names trigger the restorer.
func (r *restorer) watch(informer cache.SharedInformer, names sets.Set[string]) error {
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: func(obj any) {
		if name, err := cache.DeletionHandlingObjectToName(obj); err == nil && names.Has(name.Name) {
			r.missing.Notify()
		}
	}})
	if err != nil {
		return fmt.Errorf("watch default objects: %w", err)
	}
	return nil
}

// run restores objects until ctx is done.
func (r *restorer) run(ctx context.Context) {
	for {
		select {
		case <-r.missing:
		case <-ctx.Done():
			return
		}
		for attempt := 1; retry.Sleep(ctx, retry.Backoff(attempt, restoreDelay, time.Minute)); attempt++ {
			err := r.ensure(ctx)
			if err == nil {
				break
			}
			if attempt == 1 && ctx.Err() == nil {
				r.log.Warn("cannot restore default objects; will retry", "err", err)
			}
		}
	}
}
