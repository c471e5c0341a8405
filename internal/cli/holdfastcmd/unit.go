package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// unitOf returns the systemd service that runs the instance, tries to, or ran it last and has not
// been given another node since. It returns "" if there is none.
func unitOf(ctx context.Context, in *instance.Instance) systemdunit.Unit {
	if unit := systemdunit.Of(ctx, agentPID(in)); unit != "" {
		return unit
	}
	// Damaged settings are reported by the operation that needs them.
	last, _ := nodeconfig.LoadSaved(in)
	unit := last.Invocation.Unit
	if unit == "" {
		// Beside an agent that was started by hand, the unit retries until that agent exits.
		if !nodeUnit.Stopped(ctx) && startsNode(ctx, nodeUnit, in) {
			return nodeUnit
		}
		return ""
	}
	main, ok := unit.MainPID(ctx)
	others, _ := instance.DefaultRegistry.Others(in.Root)
	runsOther := main != 0 && slices.ContainsFunc(others, func(other *instance.Instance) bool { return agentPID(other) == main })
	if !ok || runsOther || startsOtherNode(ctx, unit, in) {
		return ""
	}
	return unit
}

// checkUnitStopped returns an error if systemd is about to start the node in root, and would compete
// with another agent for it.
func checkUnitStopped(ctx context.Context, root string) error {
	in, last, err := lastStart(root)
	if err != nil || last.RootDir == "" {
		return err
	}
	if unit := unitOf(ctx, in); unit != "" && !unit.Stopped(ctx) {
		return fmt.Errorf(`%s is restarting the node in %s: see "systemctl status %[1]s", or stop that unit first`, unit, in.Root)
	}
	return nil
}

// bootUnit returns the service that starts the instance at boot, or "" if none is known to.
func bootUnit(ctx context.Context, in *instance.Instance) systemdunit.Unit {
	last, _ := nodeconfig.LoadSaved(in) // the start reports damaged settings
	unit := cmp.Or(last.Invocation.Unit, nodeUnit)
	if !unit.Enabled(ctx) || !startsNode(ctx, unit, in) {
		return ""
	}
	return unit
}

// hasFlags reports whether the unit's next start is known to have exactly these flags.
func hasFlags(ctx context.Context, unit systemdunit.Unit, flags []string) bool {
	s, err := nextStart(ctx, unit)
	return err == nil && slices.Equal(s.given, flags)
}

// A unitStart is the "holdfast up" that a unit runs at its next start.
type unitStart struct {
	cmd    *cobra.Command // with parsed flags
	flags  upFlags
	global global
	dir    string   // the working directory
	given  []string // the flags that configure the node, as written
}

// errOtherCommand is returned by nextStart if a unit runs a wrapper, or its command cannot be read.
var errOtherCommand = errors.New(`the unit's command is not "holdfast up"`)

// nextStart parses the unit's command line.
func nextStart(ctx context.Context, unit systemdunit.Unit) (*unitStart, error) {
	command, err := unit.Command(ctx)
	if err != nil || len(command.Args) == 0 || filepath.Base(command.Args[0]) != "holdfast" {
		return nil, errOtherCommand
	}
	s := &unitStart{cmd: new(cobra.Command), dir: command.Dir}
	s.flags.bind(s.cmd)
	flags := s.cmd.Flags()
	flags.StringVar(&s.global.rootDir, "root-dir", cmp.Or(command.Env["HOLDFAST_ROOT_DIR"], instance.DefaultRoot), "")
	if err := flags.Parse(command.Args[1:]); err != nil {
		return nil, err
	}
	if !slices.Equal(flags.Args(), []string{"up"}) {
		return nil, errOtherCommand
	}
	s.given = s.flags.given()
	s.flags.config = s.abs(s.flags.config)
	return s, nil
}

// abs resolves a path of the unit's settings, unless it is empty.
func (s *unitStart) abs(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(s.dir, path)
}

// startsNode reports whether the unit's next start is known to run the instance in the foreground. A
// unit that passes --detach is not competing with an agent: this process may be its command.
func startsNode(ctx context.Context, unit systemdunit.Unit, in *instance.Instance) bool {
	s, err := nextStart(ctx, unit)
	return err == nil && !s.flags.detach && s.root() == instance.RealPath(in.Root)
}

// startsOtherNode reports whether the unit's next start is known to use another root directory.
func startsOtherNode(ctx context.Context, unit systemdunit.Unit, in *instance.Instance) bool {
	s, err := nextStart(ctx, unit)
	if err != nil {
		return false
	}
	root := s.root()
	return root != "" && root != instance.RealPath(in.Root)
}

// root returns the start's resolved root directory, or "" if its settings are invalid.
func (s *unitStart) root() string {
	if s.cmd.Flags().Changed("root-dir") {
		s.flags.config = "" // the flag overrides the file, which may be invalid
	}
	cfg, err := s.flags.settings(s.cmd, &s.global)
	if err != nil {
		return ""
	}
	return instance.RealPath(s.abs(cfg.RootDir))
}
