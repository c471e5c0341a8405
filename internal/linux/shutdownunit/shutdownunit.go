// Package shutdownunit makes systemd run a command at the beginning of the host's shutdown, while the
// host's services, network and filesystems still work.
//
// The command is the ExecStop of a transient service that has no process. systemd stops units in the reverse
// of their start order, so the service is ordered after all that the command needs. Its start ignores that
// order. It therefore waits for no network or share, and is in place even if the boot never completes.
//
// The service is transient, and no file of a package, because each node needs its own: also a second node, and
// a node that was started by hand. An inhibitor of logind would not do, since it ends with its process.
package shutdownunit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// ignoreOrder is the mode of a job that waits for no other unit.
const ignoreOrder = "ignore-dependencies"

// A Unit describes the service.
type Unit struct {
	Name        string
	Description string
	// Command also runs if the service is stopped for another reason, so it must check [HostIsStopping].
	Command     []string
	Environment []string
	// Timeout is how long the shutdown waits for the command.
	Timeout time.Duration
	// OwnDir is the directory below which the caller mounts the volumes of pods.
	OwnDir string
}

// Available reports whether systemd is the host's init.
func Available() bool {
	_, err := os.Stat("/run/systemd/system") // See sd_booted(3).
	return err == nil
}

// HostIsStopping reports whether the host is powering off or rebooting.
func HostIsStopping(ctx context.Context) (bool, error) {
	conn, err := connect(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	return isStopping(ctx, conn)
}

// StoppingFor returns how long ago systemd began to stop the service, or 0 if that is unknown. Its timeout
// runs from then, and on a slow host the command needs seconds to start.
func StoppingFor(ctx context.Context, name string) time.Duration {
	conn, err := connect(ctx)
	if err != nil {
		return 0
	}
	defer conn.Close()
	property, err := conn.GetUnitPropertyContext(ctx, name, "ActiveExitTimestamp")
	if err != nil {
		return 0
	}
	began, _ := property.Value.Value().(uint64) // in microseconds
	if began == 0 {
		return 0
	}
	return max(time.Since(time.UnixMicro(int64(began))), 0)
}

// ensure creates the service, or replaces it if it is outdated. systemd cannot change a running unit's order.
func (u Unit) ensure(ctx context.Context, mounts []string) error {
	// A caller that stops in the middle must not leave the host without the service.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	conn, err := connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if stopping, err := isStopping(ctx, conn); stopping || err != nil {
		return err
	}

	after, err := dependencies(ctx, conn, mounts)
	if err != nil {
		return err
	}
	present, err := conn.GetAllPropertiesContext(ctx, u.Name)
	if err != nil {
		return fmt.Errorf("inspect %s: %w", u.Name, err)
	}
	environment, _ := present["Environment"].([]string)
	if present["ActiveState"] == "active" && slices.Contains(environment, u.digest(after)) {
		return nil
	}

	err = await(ctx, func(done chan<- string) (int, error) { return conn.StopUnitContext(ctx, u.Name, ignoreOrder, done) })
	if err != nil && !isUnknownUnit(err) {
		return fmt.Errorf("stop %s: %w", u.Name, err)
	}
	err = await(ctx, func(done chan<- string) (int, error) {
		return conn.StartTransientUnitContext(ctx, u.Name, ignoreOrder, u.properties(after), done)
	})
	if err != nil {
		return fmt.Errorf("start %s: %w", u.Name, err)
	}
	return nil
}

// Remove requests the removal of the service, if it exists. It does not wait, because the service's command may be
// waiting for the caller.
func Remove(ctx context.Context, name string) error {
	if !Available() {
		return nil
	}
	conn, err := connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := conn.StopUnitContext(ctx, name, ignoreOrder, nil); err != nil && !isUnknownUnit(err) {
		return fmt.Errorf("stop %s: %w", name, err)
	}
	return nil
}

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

// An execCommand is the D-Bus type of a command line.
type execCommand struct {
	Path          string
	Args          []string
	IgnoreFailure bool
}

// args returns the command line in the form in which systemd expands no variable.
func (u Unit) args() []string {
	args := make([]string, len(u.Command))
	for i, arg := range u.Command {
		args[i] = strings.ReplaceAll(arg, "$", "$$")
	}
	return args
}

func (u Unit) properties(after []string) []systemd.Property {
	property := func(name string, value any) systemd.Property {
		return systemd.Property{Name: name, Value: dbus.MakeVariant(value)}
	}
	return []systemd.Property{
		systemd.PropDescription(u.Description),
		systemd.PropType("oneshot"),
		systemd.PropRemainAfterExit(true),
		systemd.PropAfter(after...),
		property("ExecStop", []execCommand{{Path: u.Command[0], Args: u.args()}}),
		property("Environment", append(slices.Clone(u.Environment), u.digest(after))),
		property("TimeoutStopUSec", uint64(u.Timeout.Microseconds())),
		property("IgnoreOnIsolate", true),
		property("CollectMode", "inactive-or-failed"), // A failed service would keep its name.
	}
}

// digest returns a variable for the service's environment that identifies its whole definition.
func (u Unit) digest(after []string) string {
	return fmt.Sprintf("HOLDFAST_UNIT_DIGEST=%x", sha256.Sum256(fmt.Append(nil, u, after)))
}

// await queues a job, and waits for its end.
func await(ctx context.Context, queue func(done chan<- string) (int, error)) error {
	done := make(chan string, 1)
	if _, err := queue(done); err != nil {
		return err
	}
	select {
	case result := <-done:
		if result != "done" {
			return fmt.Errorf("the job's result is %q", result)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func isUnknownUnit(err error) bool {
	busErr, ok := errors.AsType[dbus.Error](err)
	return ok && busErr.Name == "org.freedesktop.systemd1.NoSuchUnit"
}
