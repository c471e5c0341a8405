// Package systemdunit finds the systemd service that runs a process, and stops or restarts it
// through systemctl(1). On a host without systemd no process has a unit.
package systemdunit

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Unit is the name of a service of the system's manager, such as "holdfast.service".
type Unit string

// Of returns the service whose main process is pid, or "" if there is none. A process that merely
// runs inside a service, such as an SSH server or a CI runner, has no unit.
func Of(ctx context.Context, pid int) Unit {
	cgroups, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil {
		return "" // the process has exited
	}
	unit := enclosing(string(cgroups))
	if main, ok := unit.MainPID(ctx); !ok || main != pid {
		return ""
	}
	return unit
}

// Available reports whether systemd manages this host and responds.
func Available(ctx context.Context) bool {
	return exec.CommandContext(ctx, "systemctl", "show", "--property=Version").Run() == nil
}

// enclosing returns the service that contains a process, given its /proc/PID/cgroup.
func enclosing(cgroups string) Unit {
	for line := range strings.Lines(cgroups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) < 3 {
			continue
		}
		isSystemdHierarchy := fields[1] == "" || fields[1] == "name=systemd"
		if !isSystemdHierarchy {
			continue
		}
		if name := path.Base(fields[2]); strings.HasSuffix(name, ".service") {
			return Unit(name)
		}
	}
	return ""
}

// MainPID returns the unit's main process, or 0 if none runs. ok is false if systemd does not run
// or does not know the unit.
func (u Unit) MainPID(ctx context.Context) (pid int, ok bool) {
	if u == "" {
		return 0, false
	}
	out, err := u.systemctl(ctx, "show", "--property=LoadState,MainPID")
	if err != nil || strings.Contains(out, "LoadState=not-found") {
		return 0, false
	}
	for line := range strings.Lines(out) {
		if value, found := strings.CutPrefix(line, "MainPID="); found {
			pid, err := strconv.Atoi(strings.TrimSpace(value))
			return pid, err == nil
		}
	}
	return 0, false
}

// Stopped reports whether the unit neither runs nor is about to be restarted.
func (u Unit) Stopped(ctx context.Context) bool {
	out, err := u.systemctl(ctx, "show", "--property=ActiveState")
	return err != nil || strings.Contains(out, "=inactive") || strings.Contains(out, "=failed")
}

// Enabled reports whether the unit starts at boot.
func (u Unit) Enabled(ctx context.Context) bool { return u.has(ctx, "UnitFileState", "enabled") }

// Stop stops the unit, which also cancels an automatic restart, and waits until it has stopped. It
// does nothing while the unit's ExecStop command runs, because the caller may be that command.
// The command would wait for itself, and would turn a restart into a stop.
func (u Unit) Stop(ctx context.Context) error { return u.stop(ctx) }

// RequestStop is like Stop, but does not wait, so the unit's own process may call it.
func (u Unit) RequestStop(ctx context.Context) error { return u.stop(ctx, "--no-block") }

func (u Unit) stop(ctx context.Context, flags ...string) error {
	if u.has(ctx, "SubState", "stop") {
		return nil
	}
	_, err := u.systemctl(ctx, append([]string{"stop"}, flags...)...)
	return u.unlessRemoved(ctx, err)
}

// RequestRestart restarts or starts the unit, without waiting for it.
func (u Unit) RequestRestart(ctx context.Context) error {
	_, err := u.systemctl(ctx, "restart", "--no-block")
	return err
}

// Disable prevents the unit from starting at boot.
func (u Unit) Disable(ctx context.Context) error {
	_, err := u.systemctl(ctx, "disable")
	return u.unlessRemoved(ctx, err)
}

// EnableAndRestart loads the unit's file again, enables the unit, and waits until it has restarted.
func (u Unit) EnableAndRestart(ctx context.Context) error {
	if err := exec.CommandContext(ctx, "systemctl", "daemon-reload").Run(); err != nil {
		return fmt.Errorf("systemctl daemon-reload: %w", err)
	}
	for _, verb := range []string{"enable", "restart"} {
		if _, err := u.systemctl(ctx, verb); err != nil {
			return err
		}
	}
	return nil
}

// unlessRemoved returns err if the unit still exists. A transient unit is removed when it stops.
func (u Unit) unlessRemoved(ctx context.Context, err error) error {
	if err != nil && u.has(ctx, "LoadState", "not-found") {
		return nil
	}
	return err
}

// has reports whether a property of the unit is known to have the value.
func (u Unit) has(ctx context.Context, property, value string) bool {
	out, err := u.systemctl(ctx, "show", "--property="+property)
	return err == nil && slices.Contains(strings.Fields(out), property+"="+value)
}

func (u Unit) systemctl(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "systemctl", append(args, "--", string(u))...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", shellword.Command("systemctl", args[0], string(u)), err, bytes.TrimSpace(out))
	}
	return string(out), nil
}
