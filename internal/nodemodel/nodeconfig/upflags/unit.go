package upflags

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// ErrOtherCommand is returned by OfUnit if a unit runs a wrapper, or its command cannot be read.
var ErrOtherCommand = errors.New(`the unit's command is not "holdfast up"`)

// OfUnit returns the flags of the unit's next start.
func OfUnit(ctx context.Context, unit systemdunit.Unit) (*Flags, error) {
	command, err := unit.Command(ctx)
	if err != nil || len(command.Args) == 0 {
		return nil, ErrOtherCommand
	}
	if filepath.Base(command.Args[0]) != "holdfast" {
		return nil, ErrOtherCommand
	}
	return OfCommand(command.Args[1:], command.Dir, command.Env["HOLDFAST_ROOT_DIR"])
}

// OfCommand returns the flags among the arguments of a holdfast process that runs in dir. defaultRoot is
// the HOLDFAST_ROOT_DIR of that process, or "".
func OfCommand(args []string, dir, defaultRoot string) (*Flags, error) {
	f := &Flags{dir: dir}
	flags := pflag.NewFlagSet("up", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	f.Bind(flags)
	flags.StringVar(&f.RootDir, "root-dir", cmp.Or(defaultRoot, instance.DefaultRoot), "")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if !slices.Equal(flags.Args(), []string{"up"}) {
		return nil, ErrOtherCommand
	}
	f.RootDirGiven = flags.Changed("root-dir")
	return f, nil
}

// Root returns the start's root directory without symlinks, or "" if only its configuration file
// could name the directory, and that file is invalid.
func (f *Flags) Root() string {
	if f.RootDirGiven || f.usesDefaultFile() {
		return fspath.Real(nodeconfig.AnchorPath(f.dir, f.RootDir))
	}
	cfg, err := f.Settings()
	if err != nil {
		return ""
	}
	return fspath.Real(cfg.RootDir)
}
