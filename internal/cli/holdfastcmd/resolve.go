package holdfastcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// resolve returns the complete configuration of a start. Without flags, that of the last start is
// repeated, except in a unit, whose command line is always authoritative.
func (f *upFlags) resolve(cmd *cobra.Command, g *global, unit systemdunit.Unit) (nodeconfig.Config, error) {
	cfg, err := f.settings(cmd, g)
	if err != nil {
		return cfg, err
	}
	dir, _ := os.Getwd() // if it is gone, relative paths fail with their own errors
	cfg.Invocation = nodeconfig.Invocation{Flags: f.given(), Dir: dir, Unit: unit}
	in, last, err := lastStart(cfg.RootDir)
	if err != nil {
		return cfg, err
	}
	if f.rollback {
		last.RootDir = cfg.RootDir
		return last.Complete()
	}
	if last.RootDir != "" && len(cfg.Invocation.Flags) == 0 && unit == "" {
		if cfg, err = repeat(in, last); err != nil {
			return cfg, fmt.Errorf(`%w (from the flags of the last start; give other flags, or --config "" for none)`, err)
		}
		switch flags := cfg.Invocation.Flags; {
		case f.detached:
		case flags == nil:
			fmt.Fprintln(cmd.ErrOrStderr(), `Using the settings of the last start. Its flags were not recorded, so no configuration file is read: give them once more, or --config "" for none.`)
		case len(flags) > 0:
			fmt.Fprintf(cmd.ErrOrStderr(), "Using the flags of the last start: %s.\n", flagNames(flags))
		}
	}
	cfg.NodeName = cmp.Or(cfg.NodeName, last.NodeName)
	if cfg, err = cfg.Complete(); err != nil {
		return cfg, err
	}
	return cfg, nodeconfig.CheckName(in, last, cfg)
}

// lastStart returns the instance in root and the configuration of its last start. They are zero if
// there is none, or if this user may not read them.
func lastStart(root string) (in *instance.Instance, last nodeconfig.Config, err error) {
	if in, err = instance.Open(root); err == nil {
		last, err = nodeconfig.LoadSaved(in)
	}
	if errors.Is(err, instance.ErrNone) || errors.Is(err, fs.ErrPermission) {
		err = nil
	}
	return in, last, err
}

// repeat returns the settings that the flags of the last start yield now, so it reads the
// configuration file again. It changes to that start's working directory.
func repeat(in *instance.Instance, last nodeconfig.Config) (nodeconfig.Config, error) {
	last.Invocation.Unit = ""
	if last.Invocation.Flags == nil {
		if last.ManifestDir == (&instance.Instance{Root: last.RootDir}).ManifestDir() {
			last.ManifestDir = "" // the root directory may have moved
		}
		last.RootDir = in.Root
		return last, nil
	}
	if err := os.Chdir(last.Invocation.Dir); err != nil { // absolute paths still work
		if err := os.Chdir("/"); err != nil {
			return last, err
		}
	}
	var f upFlags
	cmd := new(cobra.Command)
	f.bindSettings(cmd)
	if err := f.set.Parse(last.Invocation.Flags); err != nil {
		return last, err
	}
	cfg, err := f.settings(cmd, &global{rootDir: in.Root})
	cfg.RootDir, cfg.Invocation = in.Root, last.Invocation
	return cfg, err
}

// given returns the flags on the command line that configure the node. The result is never nil.
func (f *upFlags) given() []string {
	given := []string{}
	f.set.VisitAll(func(flag *pflag.Flag) {
		value := flag.Value.String()
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			value = strings.Join(list.GetSlice(), ",")
		}
		if flag.Changed {
			given = append(given, "--"+flag.Name+"="+value)
		}
	})
	return given
}

// flagNames lists flags without their values, which may hold credentials.
func flagNames(flags []string) string {
	names := make([]string, len(flags))
	for i, flag := range flags {
		names[i], _, _ = strings.Cut(flag, "=")
	}
	return strings.Join(names, ", ")
}
