package drain

import (
	"context"
	"math"
	"time"
)

// maxCleanup is the most that a deadline reserves for what follows the grace periods: killing the containers
// that remain, and stopping the sandboxes and the runtime.
const maxCleanup = 10 * time.Second

// unlimited is the time for a stop that has no deadline.
const unlimited = time.Duration(math.MaxInt64)

// timeLeft returns the time that the deadline of ctx leaves for grace periods.
func timeLeft(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return unlimited
	}
	left := max(time.Until(deadline), 0)
	return left - min(left/4, maxCleanup)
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
