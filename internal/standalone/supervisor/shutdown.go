package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

// maxResponseTime is how long a shutdown waits for the agent's first response. A healthy agent responds immediately.
const maxResponseTime = 10 * time.Second

var errUnresponsive = errors.New("no response")

// StopForShutdown stops an instance's pods and its agent within timeout, and shortens the grace periods if
// necessary. If that fails, or ctx ends earlier, it kills the containers, for which systemd would otherwise wait
// once more. It leaves the agent's unit to systemd, which stops that next.
func StopForShutdown(ctx context.Context, in *instance.Instance, timeout time.Duration, step func(string)) error {
	if err := in.CheckLocal(); err != nil {
		return err
	}
	stopCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	unlock := lockShutdown(stopCtx, in)
	defer unlock()

	agent := agentPID(in)
	err := stopForcibly(stopCtx, in, min(maxResponseTime, timeout/5), step)
	if err != nil {
		step("killing the remaining containers")
		err = errors.Join(err, teardown.Kill(context.WithoutCancel(ctx), in))
	}

	// The agent records a "holdfast down", or nothing if it was killed, which would look like a power cut.
	if agent != 0 {
		awaitRelease(ctx, in, agent)
		lastrun.Finish(in.Root, lastrun.Shutdown, nil)
	}
	return err
}

// lockShutdown waits until no other process is stopping the instance for a shutdown, or ctx is done. Two do so if the
// shutdown begins while its unit is being replaced, and the second would kill the agent in the middle of the stop.
// If the lock fails for another reason, the caller goes on without it.
func lockShutdown(ctx context.Context, in *instance.Instance) (unlock func()) {
	for {
		file, err := os.OpenFile(in.Run("shutdown.lock"), os.O_CREATE|os.O_RDONLY, 0o600)
		if err != nil {
			return func() {}
		}
		lock, err := filelock.Take(file)
		if err == nil {
			return func() { _ = lock.Close() } // The exit of the process releases it too.
		}
		if !errors.Is(err, filelock.ErrLocked) || !retry.Sleep(ctx, agentPollInterval) {
			return func() {}
		}
	}
}

// stopForcibly stops the pods through the agent or, if the agent does not begin within responseTime, without it.
func stopForcibly(ctx context.Context, in *instance.Instance, responseTime time.Duration, step func(string)) error {
	err := requestDown(ctx, in, responseTime, step)
	if err == nil {
		return nil
	}

	// No operator can repair an agent that hangs or fails now, and its lock would keep the pods running.
	// A stop that is already in progress is ended too, because it has no deadline.
	if pid := agentPID(in); pid != 0 {
		step(fmt.Sprintf("killing process %d, which has not stopped the pods: %v", pid, err))
		if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("kill process %d: %w", pid, err)
		}
		awaitRelease(ctx, in, pid) // Until the process has exited, its socket accepts a request and then breaks.
	}
	return stopNode(ctx, in, step)
}

// requestDown makes the agent stop the pods. It fails if the agent does not begin within responseTime.
func requestDown(ctx context.Context, in *instance.Instance, responseTime time.Duration, step func(string)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(responseTime, func() { cancel(errUnresponsive) })
	defer silence.Stop()

	return control.NewClient(in.ControlSocket()).Down(ctx, func(message string) {
		silence.Stop()
		step(message)
	})
}
