package drain

import (
	"context"
	"time"
)

// maxCleanup is the most that a deadline reserves for what follows the grace periods: killing the containers
// that remain, and stopping the sandboxes and the runtime.
const maxCleanup = 10 * time.Second

// maxGracePeriod limits each grace period in a stop that has no deadline. The API has stopped by then,
// so an administrator cannot delete a pod that delays the stop.
const maxGracePeriod = time.Hour

// graceLimit returns the longest grace period that a pod of the next group may use. periods is as for [share].
func graceLimit(ctx context.Context, periods []time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return maxGracePeriod
	}
	left := max(time.Until(deadline), 0)
	return share(left-min(left/4, maxCleanup), periods)
}

// share returns how much of the time left the next group may use. periods has the longest grace period of that group,
// and then those of the later groups. Each later group keeps its period or an equal part, whichever is
// less, so that a pod that ignores SIGTERM cannot use up the time of the database that stops after it.
func share(left time.Duration, periods []time.Duration) time.Duration {
	equalPart := left / time.Duration(len(periods))
	for _, later := range periods[1:] {
		left -= min(later, equalPart)
	}
	return left
}
