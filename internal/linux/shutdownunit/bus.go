package shutdownunit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// ignoreOrder is the mode of a job that waits for no other unit.
const ignoreOrder = "ignore-dependencies"

// errJobFailed is returned when systemd has accepted a job, and could not complete it.
var errJobFailed = errors.New("the job failed")

// connect uses systemd's own socket, because the system bus may be missing, or stopped already.
func connect(ctx context.Context) (*systemd.Conn, error) {
	conn, err := systemd.NewSystemdConnectionContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to systemd: %w", err)
	}
	return conn, nil
}

func isStopping(ctx context.Context, conn *systemd.Conn) (bool, error) {
	state, err := conn.SystemStateContext(ctx)
	if err != nil {
		return false, fmt.Errorf("query the state of systemd: %w", err)
	}
	return state.Value.Value() == "stopping", nil
}

// listUnits returns the loaded units that match one of the patterns, in any state.
func listUnits(ctx context.Context, conn *systemd.Conn, patterns ...string) ([]systemd.UnitStatus, error) {
	units, err := conn.ListUnitsByPatternsContext(ctx, nil, patterns)
	if err != nil {
		return nil, fmt.Errorf("list the units of systemd: %w", err)
	}
	return units, nil
}

// start creates a transient service that stays active without a process, and waits until it has started.
func start(ctx context.Context, conn *systemd.Conn, name string, properties ...systemd.Property) error {
	properties = slices.Concat(properties, []systemd.Property{
		systemd.PropType("oneshot"),
		systemd.PropRemainAfterExit(true),
		property("TimeoutStartUSec", uint64(requestTimeout.Microseconds())),
		property("IgnoreOnIsolate", true),
		property("CollectMode", "inactive-or-failed"), // A failed service would keep its name.
	})
	done := make(chan string, 1)
	_, err := conn.StartTransientUnitContext(ctx, name, ignoreOrder, properties, done)
	if err == nil {
		err = await(ctx, done)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	return nil
}

// stop stops a unit, if it exists, and waits until it has stopped.
func stop(ctx context.Context, conn *systemd.Conn, name string) error {
	done := make(chan string, 1)
	queued, err := requestStop(ctx, conn, name, done)
	if !queued {
		return err
	}
	if err := await(ctx, done); err != nil {
		return fmt.Errorf("stop %s: %w", name, err)
	}
	return nil
}

// requestStop queues the stop of a unit, if it exists. done receives the job's result, and may be nil.
func requestStop(ctx context.Context, conn *systemd.Conn, name string, done chan<- string) (queued bool, err error) {
	_, err = conn.StopUnitContext(ctx, name, ignoreOrder, done)
	if busErr, ok := errors.AsType[dbus.Error](err); ok && busErr.Name == "org.freedesktop.systemd1.NoSuchUnit" {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("stop %s: %w", name, err)
	}
	return true, nil
}

// await waits for the result of a job.
func await(ctx context.Context, done <-chan string) error {
	select {
	case result := <-done:
		switch result {
		case "done":
			return nil
		case "failed":
			return errJobFailed
		}
		return fmt.Errorf("the job's result is %q", result)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func property(name string, value any) systemd.Property {
	return systemd.Property{Name: name, Value: dbus.MakeVariant(value)}
}

// commandProperty returns a property such as ExecStop, in the form in which systemd expands no variable.
func commandProperty(name string, command ...string) systemd.Property {
	type execCommand struct {
		Path          string
		Args          []string
		IgnoreFailure bool
	}
	args := make([]string, len(command))
	for i, arg := range command {
		args[i] = strings.ReplaceAll(arg, "$", "$$")
	}
	return property(name, []execCommand{{Path: command[0], Args: args}})
}
