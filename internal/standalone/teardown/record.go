package teardown

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps"
	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// recordTimeout bounds each step that records the data at "holdfast down", which a hung API or mount must not prevent.
const recordTimeout = 5 * time.Second

// AttemptRecord runs one step of recording where the applications have data, and reports whether it has succeeded.
// A context with a deadline belongs to a shutdown of the host, which records nothing: no operator moves data during it.
func AttemptRecord(ctx context.Context, step func(string), record func(context.Context) error) bool {
	if _, isShutdown := ctx.Deadline(); isShutdown {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	err := record(ctx)
	if err != nil {
		step("cannot record where the applications have data, so the node will not notice if you move it: " + err.Error())
	}
	return err == nil
}

// RecordData records where the applications have data, as far as that is known without the API. The pods must have
// stopped, and the caller must hold the instance's lock.
func RecordData(ctx context.Context, in *instance.Instance, step func(string)) {
	AttemptRecord(ctx, step, func(ctx context.Context) error {
		incomplete, err := apps.RecordDown(ctx, in.Path("state"), apikinds.NewParser())
		if err == nil && len(incomplete) > 0 {
			step(fmt.Sprintf("the API was not running, so the node may not notice if you move the data of the claims or charts of %s", strings.Join(incomplete, ", ")))
		}
		return err
	})
}
