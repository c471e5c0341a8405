package shutdownunit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// changeDelay is the wait after a change of the host. The start of a pod is a burst of those.
const changeDelay = time.Second

// runningUnitsDir has an entry for each unit that has run a process and has not stopped. systemd does not promise
// that, so it serves only as a trigger. The alternative, a lasting D-Bus connection, receives every change of every unit.
const runningUnitsDir = "/run/systemd/units"

// Run creates the service, and keeps it ordered after the host's services, sessions and mounts, until ctx is done.
// The service then remains. report receives the cause of a lasting failure, and nil after each success.
func (u Unit) Run(ctx context.Context, report func(error)) {
	for attempt := 1; ; attempt++ {
		err := u.follow(ctx, func() {
			attempt = 1
			report(nil)
		})
		// A first attempt can find a name still taken by a unit that it has stopped.
		if attempt > 1 && ctx.Err() == nil {
			report(err)
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, 200*time.Millisecond, 5*time.Minute)) {
			return
		}
	}
}

// follow keeps the service up to date until it fails. It calls synced after each sync.
func (u Unit) follow(ctx context.Context, synced func()) error {
	// Go's poller must not get the file, because it would consume the events.
	table, err := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the mount table: %w", err)
	}
	defer func() { _ = unix.Close(table) }() // It was only polled.

	// A host that has run out of inotify watches still gets its service. Run then repeats the sync with its backoff.
	units, errWatch := watchUnits()
	if errWatch == nil {
		defer func() { _ = unix.Close(units) }() // It was only read.
	}

	for {
		discardEvents(units)
		if err := u.sync(ctx); err != nil {
			return err
		}
		if errWatch != nil {
			return fmt.Errorf("watch for services that start later: %w", errWatch)
		}
		synced()

		if err := awaitChange(ctx, table, units); err != nil {
			return fmt.Errorf("watch the host's mounts and units: %w", err)
		}
		if !retry.Sleep(ctx, changeDelay) {
			return ctx.Err()
		}
	}
}

// watchUnits returns a descriptor that becomes readable when a unit starts or stops. After an error, it returns -1.
func watchUnits() (int, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return -1, err
	}
	if _, err := unix.InotifyAddWatch(fd, runningUnitsDir, unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_DELETE); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func discardEvents(inotify int) {
	buf := make([]byte, 4096)
	for {
		if n, _ := unix.Read(inotify, buf); n <= 0 { // It fails when no event is left.
			return
		}
	}
}

// awaitChange blocks until the mount table has changed, a unit has started or stopped, or ctx is done.
func awaitChange(ctx context.Context, table, units int) error {
	done, cancel, err := os.Pipe()
	if err != nil {
		return err
	}
	defer done.Close()
	defer cancel.Close()
	defer context.AfterFunc(ctx, func() { _ = cancel.Close() })()

	events := []unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(units), Events: unix.POLLIN}, {Fd: int32(done.Fd())}}
	for {
		if _, err := unix.Poll(events, -1); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
