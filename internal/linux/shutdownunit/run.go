package shutdownunit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

const (
	// requestTimeout bounds one attempt to create the service.
	requestTimeout = 20 * time.Second
	// mountDelay is the wait after a change of the mount table. The start of a pod is a burst of those.
	mountDelay = time.Second
)

// Run creates the service, and replaces it whenever the host mounts or unmounts a filesystem, until ctx is done.
// The service then remains. report receives the cause of a lasting failure, and nil after each success.
func (u Unit) Run(ctx context.Context, report func(error)) {
	for attempt := 1; ; attempt++ {
		err := u.follow(ctx, func() {
			attempt = 1
			report(nil)
		})
		// A first attempt can find the name still taken by the service that it has stopped.
		if attempt > 1 && ctx.Err() == nil {
			report(err)
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, 200*time.Millisecond, 5*time.Minute)) {
			return
		}
	}
}

// follow keeps the service up to date until it fails. It calls updated after each update.
func (u Unit) follow(ctx context.Context, updated func()) error {
	// Go's poller must not get the file, because it would consume the events.
	table, err := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the mount table: %w", err)
	}
	defer func() { _ = unix.Close(table) }() // It was only polled.

	var applied []string
	for first := true; ; first = false {
		all, err := diskprobe.Mounts()
		if err != nil {
			return err
		}
		if mounts := mountUnits(all, u.OwnDir); first || !slices.Equal(mounts, applied) {
			if err := u.ensure(ctx, mounts); err != nil {
				return err
			}
			applied = mounts
			updated()
		}

		if err := awaitChange(ctx, table); err != nil {
			return fmt.Errorf("watch the mount table: %w", err)
		}
		if !retry.Sleep(ctx, mountDelay) {
			return ctx.Err()
		}
	}
}

// awaitChange blocks until the mount table has changed, or ctx is done.
func awaitChange(ctx context.Context, table int) error {
	done, cancel, err := os.Pipe()
	if err != nil {
		return err
	}
	defer done.Close()
	defer cancel.Close()
	defer context.AfterFunc(ctx, func() { _ = cancel.Close() })()

	for {
		_, err := unix.Poll([]unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(done.Fd())}}, -1)
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
