// Package logfile rotates the file that this process's standard error is redirected to.
//
// A file that exceeds its size limit is renamed with the suffix .1, replacing the previous one, and
// a new file is installed under the same descriptor. No line is lost or split. Subprocesses started
// later log to the new file.
package logfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Config configures a Rotator. Fields without a default are required.
type Config struct {
	Path string   // absolute
	File *os.File // the descriptor to redirect: standard error, except in tests
	Log  *slog.Logger

	MaxSize int64         // in bytes; default 16 MiB
	Period  time.Duration // between size checks; default 30s
}

// A Rotator keeps one file within its size limit.
type Rotator struct{ cfg Config }

// New returns a Rotator; call Run to start it.
func New(cfg Config) *Rotator {
	cfg.MaxSize = cmp.Or(cfg.MaxSize, 16<<20)
	cfg.Period = cmp.Or(cfg.Period, 30*time.Second)
	return &Rotator{cfg}
}

// Run checks the file immediately and then once per period, until ctx is done.
func (r *Rotator) Run(ctx context.Context) error {
	tick := time.NewTicker(r.cfg.Period)
	defer tick.Stop()
	failing := false
	for {
		err := r.check()
		if err != nil && !failing {
			r.cfg.Log.Warn("cannot rotate the log file; retrying", "path", r.cfg.Path, "err", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// check replaces the file if it is too large or is no longer at its path.
func (r *Rotator) check() error {
	open, err := r.cfg.File.Stat()
	if err != nil {
		return err
	}
	current, err := os.Stat(r.cfg.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist): // another process moved or removed it
		return r.replace()
	case err != nil:
		return err
	case !os.SameFile(open, current):
		return r.replace()
	case open.Size() <= r.cfg.MaxSize:
		return nil
	}
	if err := os.Rename(r.cfg.Path, r.cfg.Path+".1"); err != nil {
		return err
	}
	return r.replace()
}

// replace redirects the descriptor to the file at the path, creating it if needed.
func (r *Rotator) replace() error {
	next, err := os.OpenFile(r.cfg.Path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	defer next.Close()
	if err := unix.Dup3(int(next.Fd()), int(r.cfg.File.Fd()), 0); err != nil {
		return fmt.Errorf("redirect the log to the new file: %w", err)
	}
	return nil
}
