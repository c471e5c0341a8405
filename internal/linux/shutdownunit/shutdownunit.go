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
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// ignoreOrder is the mode of a job that waits for no other unit.
const ignoreOrder = "ignore-dependencies"

// hostTargets stop before the services and mounts that belong to them. multi-user.target covers every
// service that starts at boot, and the others matter if the shutdown interrupts the boot.
var hostTargets = []string{
	"multi-user.target", "network.target", "network-online.target", "nss-lookup.target", "local-fs.target", "remote-fs.target",
}

// A Unit describes the service.
type Unit struct {
	Name        string
	Description string
	// Command also runs if the service is stopped for another reason, so it must check [HostIsStopping].
	Command     []string
	Environment []string
	// Timeout is how long the shutdown waits for the command.
	Timeout time.Duration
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

// Ensure creates the service, or replaces it if it is outdated. The unit of the calling process, such as its
// login session, will stop only after the command. So will the units of earlier callers, whose children may still run.
func Ensure(ctx context.Context, u Unit) error {
	conn, err := connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if stopping, err := isStopping(ctx, conn); stopping || err != nil {
		return err
	}

	after, err := dependencies(ctx, conn)
	if err != nil {
		return err
	}
	present, err := conn.GetAllPropertiesContext(ctx, u.Name)
	if err != nil {
		return fmt.Errorf("inspect %s: %w", u.Name, err)
	}
	if u.matches(present, after) {
		return nil
	}

	if present["LoadState"] == "loaded" {
		earlier, _ := present["After"].([]string)
		after = append(after, earlier...)
		err := await(ctx, func(done chan<- string) (int, error) { return conn.StopUnitContext(ctx, u.Name, ignoreOrder, done) })
		if err != nil && !isUnknownUnit(err) {
			return fmt.Errorf("stop %s: %w", u.Name, err)
		}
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

// dependencies returns the units that must outlast the command.
func dependencies(ctx context.Context, conn *systemd.Conn) ([]string, error) {
	units := slices.Clone(hostTargets)

	// A mount with the option nofail belongs to no target.
	files, err := conn.ListUnitFilesByPatternsContext(ctx, nil, []string{"*.mount", "*.automount"})
	if err != nil {
		return nil, fmt.Errorf("list the mount units: %w", err)
	}
	for _, file := range files {
		units = append(units, path.Base(file.Path))
	}

	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	if unit := enclosingUnit(string(cgroups)); unit != "" {
		units = append(units, unit)
	}
	return units, nil
}

// enclosingUnit returns the service or scope of the system's manager that contains a process, given its
// /proc/PID/cgroup. The units below the first belong to another manager, such as a user's.
func enclosingUnit(cgroups string) string {
	for line := range strings.Lines(cgroups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) < 3 || (fields[1] != "" && fields[1] != "name=systemd") {
			continue
		}
		for name := range strings.SplitSeq(fields[2], "/") {
			if ext := path.Ext(name); ext == ".service" || ext == ".scope" {
				return name
			}
		}
	}
	return ""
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
		property("Environment", u.Environment),
		property("TimeoutStopUSec", uint64(u.Timeout.Microseconds())),
		property("IgnoreOnIsolate", true),
		property("CollectMode", "inactive-or-failed"), // A failed service would keep its name.
	}
}

// matches reports whether a service with the given properties is u, runs, and is ordered after the given units.
func (u Unit) matches(present map[string]any, after []string) bool {
	var args []string
	if commands, _ := present["ExecStop"].([][]any); len(commands) == 1 {
		args, _ = commands[0][1].([]string)
	}
	environment, _ := present["Environment"].([]string)
	ordered, _ := present["After"].([]string)
	isUnordered := func(unit string) bool { return !slices.Contains(ordered, unit) }

	return present["ActiveState"] == "active" &&
		present["TimeoutStopUSec"] == uint64(u.Timeout.Microseconds()) &&
		slices.Equal(args, u.args()) &&
		slices.Equal(environment, u.Environment) &&
		!slices.ContainsFunc(after, isUnordered)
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
