package lastgood

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

const (
	// environmentFile has the flags of the shipped unit.
	environmentFile = "/etc/default/holdfast"
	// checkTimeout is how long a report waits for files, which may be on a network filesystem.
	checkTimeout = 2 * time.Second
)

// A Checker reports the problems of a running node's settings, and the problems that its next start would
// have. It is safe for concurrent use.
//
// It runs at most one check at a time, in a goroutine that outlives the call if a file hangs.
type Checker struct {
	cfg nodeconfig.Config
	// startupPullErr is the error of the files for image pulls that are read only at a start, if the
	// current start could not read them.
	startupPullErr error

	calls fscall.Tracker

	checking sync.Mutex // held by the check in progress, which owns the fields below
	flags    *upflags.Flags
	flagsErr error
	// flagsEdited is the modification time that environmentFile had when flags and flagsErr were set.
	flagsEdited time.Time

	mu       sync.Mutex // guards problems
	problems []health.Problem
}

// NewChecker returns a Checker for a node that is starting with cfg.
func NewChecker(cfg nodeconfig.Config) *Checker {
	c := &Checker{cfg: cfg, startupPullErr: cfg.CheckStartupPullFiles(), flagsEdited: modificationTime(environmentFile)}
	c.flags, c.flagsErr = upflags.Parse(cfg.Invocation, cfg.RootDir)
	return c
}

// Problems checks the settings now. If that takes too long, it returns the last result.
func (c *Checker) Problems(ctx context.Context) []health.Problem {
	problems, err := fscall.Do(ctx, &c.calls, "settings", checkTimeout, func() ([]health.Problem, error) {
		return c.refresh(context.WithoutCancel(ctx)), nil
	})
	if err == nil {
		return problems
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.problems
}

// refresh checks the settings, and stores the result.
func (c *Checker) refresh(ctx context.Context) []health.Problem {
	c.checking.Lock()
	defer c.checking.Unlock()
	problems := c.check(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.problems = problems
	return problems
}

func (c *Checker) check(ctx context.Context) []health.Problem {
	if fallback := c.cfg.Fallback; fallback != nil {
		return append(c.pullProblems(c.cfg), fallbackProblem(fallback))
	}
	next, err := c.nextSettings(ctx)
	if err != nil {
		return append(c.pullProblems(c.cfg), c.invalidProblem(err))
	}
	return slices.Concat(c.pullProblems(next), c.pendingProblems(next), c.ignoredFileProblems(next), next.Warnings(next.Invocation.ConfigFile()))
}

// pendingProblems returns a warning if a restart would change the settings to next.
func (c *Checker) pendingProblems(next nodeconfig.Config) []health.Problem {
	changes, err := nodeconfig.Differences(c.cfg, next)
	if err != nil || len(changes) == 0 {
		return nil
	}
	in := instance.Instance{Root: c.cfg.RootDir}
	return []health.Problem{{
		Code:     health.SettingsPending,
		Severity: health.Warning,
		File:     next.Invocation.ConfigFile(),
		Message:  "an edit of the settings awaits a restart; the node still runs with " + strings.Join(changes, "; "),
		Hint:     shellword.Remedyf("run %q; no container restarts", in.RestartCommand()),
	}}
}

// ignoredFileProblems returns a warning if not even a restart would read the default configuration file.
func (c *Checker) ignoredFileProblems(next nodeconfig.Config) []health.Problem {
	if !c.flags.IgnoresDefaultFile(next) {
		return nil
	}
	remedy := shellword.Remedyf("run %q with the node's other flags", shellword.Command("holdfast restart").Flag("--config", upflags.DefaultConfigFile))
	if next.Invocation.Unit != "" {
		remedy = "remove --config from " + environmentFile + ` and run "holdfast restart"`
	}
	return []health.Problem{{
		Code:     health.SettingsSuspicious,
		Severity: health.Warning,
		File:     upflags.DefaultConfigFile,
		Message:  "the node does not read this file, because its flags select another file or none",
		Hint:     "rename the file; or put all of the node's settings into it, then " + remedy,
	}}
}

// nextSettings returns the settings that a restart would have.
func (c *Checker) nextSettings(ctx context.Context) (nodeconfig.Config, error) {
	unit := c.cfg.Invocation.Unit
	if unit != "" {
		c.reloadFlags(ctx)
	}
	if c.flagsErr != nil {
		return nodeconfig.Config{}, c.flagsErr
	}
	if started := c.cfg.Invocation.Flags; len(started)+len(c.flags.Effective()) == 0 || started == nil && unit == "" {
		return c.cfg.Complete() // No flag or configuration file can change the settings, but the files that they name can change.
	}
	return c.flags.Resolve(unit, io.Discard)
}

// reloadFlags reads the unit's flags, but only if environmentFile has been edited. Reading them runs
// systemctl, which an idle node must not do every minute.
func (c *Checker) reloadFlags(ctx context.Context) {
	edited := modificationTime(environmentFile)
	if edited.Equal(c.flagsEdited) {
		return
	}
	flags, err := upflags.OfUnit(ctx, c.cfg.Invocation.Unit)
	c.flagsEdited = edited
	if errors.Is(err, upflags.ErrOtherCommand) {
		return
	}
	c.flags = flags
	c.flagsErr = err
}

// modificationTime returns the zero time for a file that does not exist.
func modificationTime(path string) time.Time {
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

func (c *Checker) invalidProblem(err error) health.Problem {
	p := health.Problem{
		Code:     health.SettingsInvalid,
		Severity: health.Warning,
		File:     environmentFile,
		Message:  "the next start would fail: " + oneLine(err),
		Hint:     `correct the settings; "holdfast restart" then applies them`,
	}
	if c.cfg.Invocation.Unit != "" {
		p.Message = "the next start would fall back to the last good settings: " + oneLine(err)
	}
	if c.flagsErr == nil {
		p.File = c.flags.ConfigFile()
	}
	return p
}

func fallbackProblem(f *nodeconfig.Fallback) health.Problem {
	effects := append([]string{"the node runs with its last good settings, and prunes and erases nothing"}, f.Changes...)
	return health.Problem{
		Code:     health.SettingsFallback,
		Severity: health.Error,
		File:     f.File,
		Message:  strings.Join(effects, "; ") + ". Cause: " + oneLine(f.Cause),
		Hint:     `correct the settings, and run "holdfast restart"`,
	}
}

// pullProblems returns a warning if a file that cfg names for image pulls is invalid now, or was invalid
// when the node started.
func (c *Checker) pullProblems(cfg nodeconfig.Config) []health.Problem {
	p := health.Problem{Code: health.PullFileInvalid, Severity: health.Warning, Field: "images"}
	err := cfg.CheckPullFiles()
	switch {
	case err != nil:
		p.Message = "pulls may fail: " + oneLine(err)
		p.Hint = "restore or correct the file; images that are present still start"
	case c.startupPullErr != nil:
		p.Message = "pulls may fail, because the node has started without a file: " + oneLine(c.startupPullErr)
		p.Hint = `run "holdfast restart" to read it`
	default:
		return nil
	}
	return []health.Problem{p}
}

func oneLine(err error) string { return strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ") }
