package supervisor

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

// unitOf returns the systemd service of the instance, or "" if there is none. That is the service that
// runs the instance, or is trying to start it. It may also be the service that ran the instance last,
// unless that service has been given another node since.
func unitOf(ctx context.Context, in *instance.Instance) systemdunit.Unit {
	if unit := systemdunit.Of(ctx, agentPID(in)); unit != "" {
		return unit
	}
	// Damaged settings are reported by the operation that needs them.
	last, _ := nodeconfig.LoadSaved(in)
	unit := last.Invocation.Unit
	if unit == "" {
		// Beside an agent that was started by hand, the unit retries until that agent exits.
		if !NodeUnit.Stopped(ctx) && startsNode(ctx, NodeUnit, in) {
			return NodeUnit
		}
		return ""
	}

	unitPID, ok := unit.MainPID(ctx)
	others, _ := instance.DefaultRegistry.Others(in.Root)
	runsOther := unitPID != 0 && slices.ContainsFunc(others, func(other *instance.Instance) bool { return agentPID(other) == unitPID })
	if !ok || runsOther || startsOtherNode(ctx, unit, in) {
		return ""
	}
	return unit
}

// checkUnitStopped returns an error if systemd is about to start the node in root, and would compete
// with another agent for it.
func checkUnitStopped(ctx context.Context, root string) error {
	in, last, err := upflags.LastStart(root)
	if err != nil || last.RootDir == "" {
		return err
	}
	if unit := unitOf(ctx, in); unit != "" && !unit.Stopped(ctx) {
		return fmt.Errorf("%s is restarting the node in %s: see %q, or stop that unit first", unit, in.Root, shellword.Command("systemctl status", string(unit)))
	}
	return nil
}

// bootUnit returns the service that starts the instance at boot, or "" if none is known to.
func bootUnit(ctx context.Context, in *instance.Instance) systemdunit.Unit {
	last, _ := nodeconfig.LoadSaved(in) // the start reports damaged settings
	unit := cmp.Or(last.Invocation.Unit, NodeUnit)
	if !unit.Enabled(ctx) || !startsNode(ctx, unit, in) {
		return ""
	}
	return unit
}

// hasFlags reports whether the unit's next start is known to have exactly these flags.
func hasFlags(ctx context.Context, unit systemdunit.Unit, flags []string) bool {
	next, err := upflags.OfUnit(ctx, unit)
	return err == nil && slices.Equal(next.Effective(), flags)
}

// startsNode reports whether the unit's next start is known to run the instance in the foreground. A
// unit that passes --detach is not competing with an agent: this process may be its command.
func startsNode(ctx context.Context, unit systemdunit.Unit, in *instance.Instance) bool {
	next, err := upflags.OfUnit(ctx, unit)
	return err == nil && !next.Detach && next.Root() == fspath.Real(in.Root)
}

// startsOtherNode reports whether the unit's next start is known to use another root directory.
func startsOtherNode(ctx context.Context, unit systemdunit.Unit, in *instance.Instance) bool {
	next, err := upflags.OfUnit(ctx, unit)
	if err != nil {
		return false
	}
	root := next.Root()
	return root != "" && root != fspath.Real(in.Root)
}
