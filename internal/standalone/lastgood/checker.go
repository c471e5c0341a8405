package lastgood

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/upflags"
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
	// unloaded is the error of the files that are read only at a start, and that the current start could not
	// read.
	unloaded error

	// The fields below belong to the check in progress.
	flags       *upflags.Flags
	flagsErr    error
	flagsEdited time.Time // the modification time of environmentFile that they reflect

	mu       sync.Mutex    // guards the fields below
	checking chan struct{} // closed when the check in progress ends; nil if there is none
	problems []health.Problem
}

// NewChecker returns a Checker for a node that is starting with cfg.
func NewChecker(cfg nodeconfig.Config) *Checker {
	c := &Checker{cfg: cfg, unloaded: cfg.CheckStartupPullFiles(), flagsEdited: modificationTime(environmentFile)}
	c.flags, c.flagsErr = upflags.Parse(cfg.Invocation, cfg.RootDir)
	return c
}

// Problems checks the settings now. If that takes too long, it returns the last result.
func (c *Checker) Problems(ctx context.Context) []health.Problem {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	select {
	case <-c.begin(context.WithoutCancel(ctx)):
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.problems
}

// begin starts a check unless a check is in progress, and returns a channel that is closed at its end.
func (c *Checker) begin(ctx context.Context) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.checking != nil {
		return c.checking
	}
	done := make(chan struct{})
	c.checking = done
	go func() {
		defer close(done)
		problems := c.check(ctx)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.problems = problems
		c.checking = nil
	}()
	return done
}

func (c *Checker) check(ctx context.Context) []health.Problem {
	if fallback := c.cfg.Fallback; fallback != nil {
		return append(c.pullProblems(c.cfg), fallbackProblem(fallback))
	}
	next, err := c.nextSettings(ctx)
	if err != nil {
		return append(c.pullProblems(c.cfg), c.invalidProblem(err))
	}
	return c.pullProblems(next)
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
	if len(c.flags.Given()) == 0 {
		return c.cfg.Complete() // no file or flag can change the settings, but they may name files
	}
	return c.flags.Resolve(unit, io.Discard)
}

// reloadFlags reads the unit's flags if they have been edited. Only systemctl knows the result, and an
// idle node must not run it every minute.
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

// pullProblems returns a warning if a file that cfg names for pulls is invalid, or was at the start.
func (c *Checker) pullProblems(cfg nodeconfig.Config) []health.Problem {
	p := health.Problem{Code: health.PullFileInvalid, Severity: health.Warning, Field: "images"}
	err := cfg.CheckPullFiles()
	switch {
	case err != nil:
		p.Message = "pulls may fail: " + oneLine(err)
		p.Hint = "restore or correct the file; images that are present still start"
	case c.unloaded != nil:
		p.Message = "pulls may fail, because the node has started without a file: " + oneLine(c.unloaded)
		p.Hint = `run "holdfast restart" to read it`
	default:
		return nil
	}
	return []health.Problem{p}
}

func oneLine(err error) string { return strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ") }
