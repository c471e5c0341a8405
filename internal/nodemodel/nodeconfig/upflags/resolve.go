package upflags

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// Resolve returns the complete configuration of a start. Without flags, it repeats the flags of the last
// start. In a systemd unit it does not, because the unit's command line is always authoritative. notices
// receives what the operator should know about the result.
func (f *Flags) Resolve(unit systemdunit.Unit, notices io.Writer) (nodeconfig.Config, error) {
	cfg, err := f.Settings()
	if err != nil {
		return cfg, err
	}
	workingDir, _ := os.Getwd() // if it is gone, relative paths fail with their own errors
	cfg.Invocation = nodeconfig.Invocation{Flags: f.Effective(), Dir: cmp.Or(f.dir, workingDir), Unit: unit}

	in, last, err := LastStart(cfg.RootDir)
	if err != nil {
		return cfg, err
	}
	if f.Rollback {
		last.RootDir = cfg.RootDir
		return last.Complete()
	}

	hasStartedBefore := last.RootDir != ""
	isAuthoritative := len(f.Given()) > 0 || unit != ""
	if hasStartedBefore && !isAuthoritative {
		cfg, err = Repeat(in, last)
		if err != nil {
			return cfg, fmt.Errorf(`%w (from the flags of the last start; give other flags, or --config "" for none)`, err)
		}
		switch flags := cfg.Invocation.Flags; {
		case f.Detached: // The background process prints no notice.
		case flags == nil:
			fmt.Fprintln(notices, `Using the settings of the last start. Its flags were not recorded, so no configuration file is read: give them once more, or --config "" for none.`)
		case len(flags) > 0 && !slices.Equal(flags, f.Effective()):
			fmt.Fprintf(notices, "Using the flags of the last start: %s.\n", Names(flags))
		}
	}

	cfg.NodeName = cmp.Or(cfg.NodeName, last.NodeName)
	applyEnvironment(&cfg, last)
	cfg, err = cfg.Complete()
	if err != nil {
		return cfg, nodeconfig.Locate(cfg.Invocation.ConfigFile(), err)
	}
	if err := cfg.CheckPullFiles(); err != nil {
		fmt.Fprintf(notices, "Warning: image pulls may fail: %v\n", err)
	}
	return cfg, nodeconfig.CheckName(in, last, cfg)
}

// LastStart returns the instance in root and the configuration of its last start. The results are zero if
// there is no instance, or if this user may not read it.
func LastStart(root string) (in *instance.Instance, last nodeconfig.Config, err error) {
	in, err = instance.Open(root)
	if err == nil {
		last, err = nodeconfig.LoadSaved(in)
	}
	if errors.Is(err, instance.ErrNone) || errors.Is(err, fs.ErrPermission) {
		err = nil
	}
	return in, last, err
}

// Repeat returns the settings that the flags of the last start yield now, so it reads the
// configuration file again.
func Repeat(in *instance.Instance, last nodeconfig.Config) (nodeconfig.Config, error) {
	last.Invocation.Unit = ""
	if last.Invocation.Flags == nil {
		return last.MovedTo(in), nil
	}
	f, err := Parse(last.Invocation, in.Root)
	if err != nil {
		return last, err
	}
	cfg, err := f.Settings()
	cfg.RootDir = in.Root
	cfg.Invocation = last.Invocation
	cfg.Invocation.Flags = f.Effective()
	return cfg, err
}
