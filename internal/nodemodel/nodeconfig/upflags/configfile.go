package upflags

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// DefaultConfigFile configures the node in the default root directory, unless --config is given. Other nodes
// of the host do not read it, because they must not share its ports, disks or backups.
const DefaultConfigFile = "/etc/holdfast/config.yaml"

// ConfigFile returns the path of the configuration file, or "".
func (f *Flags) ConfigFile() string {
	if f.usesDefaultFile() {
		return f.defaultFile
	}
	return nodeconfig.AnchorPath(f.dir, f.configPath)
}

// Effective is like [Flags.Given], but includes the default configuration file as --config. A start records
// these flags, so that a later start with them reads the same file.
func (f *Flags) Effective() []string {
	flags := f.Given()
	if f.usesDefaultFile() {
		flags = append(flags, "--config="+f.defaultFile)
		slices.SortStableFunc(flags, func(a, b string) int { return strings.Compare(Names([]string{a}), Names([]string{b})) })
	}
	return flags
}

func (f *Flags) usesDefaultFile() bool {
	if f.set.Changed("config") || f.Rollback || !f.isDefaultRoot(f.RootDir) {
		return false
	}
	if _, err := os.Lstat(f.defaultFile); err == nil {
		return true
	}
	// A file that has disappeared is an error. A silent return to the defaults could change the manifest
	// directory, and so remove every workload.
	_, last, _ := LastStart(f.defaultRoot) // Resolve reports the error
	return slices.Contains(last.Invocation.Flags, "--config="+f.defaultFile)
}

// IgnoresDefaultFile reports whether the node of cfg has a default configuration file that it does not read.
func (f *Flags) IgnoresDefaultFile(cfg nodeconfig.Config) bool {
	defaultFile, err := os.Stat(f.defaultFile)
	if err != nil || !f.isDefaultRoot(cfg.RootDir) {
		return false
	}
	used, err := os.Stat(cfg.Invocation.ConfigFile())
	return err != nil || !os.SameFile(used, defaultFile)
}

func (f *Flags) isDefaultRoot(root string) bool {
	return fspath.Real(nodeconfig.AnchorPath(f.dir, root)) == fspath.Real(f.defaultRoot)
}

// load returns the settings of the configuration file, if there is one.
func (f *Flags) load() (nodeconfig.Config, error) {
	path := f.ConfigFile()
	if path == "" {
		return nodeconfig.Config{}, nil
	}
	cfg, err := nodeconfig.Load(path)
	switch {
	case f.set.Changed("config"):
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%w: restore the file, or for the defaults create it with only apiVersion and kind", err)
	case cfg.RootDir != "" && !f.isDefaultRoot(cfg.RootDir):
		err = fmt.Errorf("%s: rootDir: this file configures the node in %s; for another node, name the file with --config", path, f.defaultRoot)
	}
	return cfg, err
}
