// Package logfile opens, rotates and reads the logs of the agent and of the processes that it
// supervises.
//
// The content of a log that exceeds its size limit moves to a file with the suffix .1, replacing the
// previous one. This process's own log is renamed, and a new file is installed under the same
// descriptor, so no line is lost or split. Another process's log is copied and truncated, which loses
// what is written between those steps.
package logfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config configures a Rotator. Fields without a default are required.
type Config struct {
	Path string   // absolute
	File *os.File // this process's descriptor of the log; default: another process appends to it
	Log  *slog.Logger

	MaxSize int64         // in bytes; default 16 MiB
	Period  time.Duration // between size checks; default 30s
}

// A Rotator enforces the size limit of one file.
type Rotator struct{ cfg Config }

// New returns a Rotator; call Run to start it.
func New(cfg Config) *Rotator {
	cfg.MaxSize = cmp.Or(cfg.MaxSize, 16<<20)
	cfg.Period = cmp.Or(cfg.Period, 30*time.Second)
	return &Rotator{cfg}
}

// Run checks the file immediately and then once per period, until ctx is done.
func (r *Rotator) Run(ctx context.Context) error {
	tick := notify.NewTicker(r.cfg.Period)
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

// check rotates the file if it is too large. It also replaces this process's log if that is no longer
// at its path.
func (r *Rotator) check() error {
	if r.cfg.File == nil {
		return r.copyAndTruncate()
	}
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
	next, err := Open(r.cfg.Path)
	if err != nil {
		return err
	}
	defer next.Close()
	if err := unix.Dup3(int(next.Fd()), int(r.cfg.File.Fd()), 0); err != nil {
		return fmt.Errorf("redirect the log to the new file: %w", err)
	}
	return nil
}

// copyAndTruncate empties the log if it is too large, even if a full disk prevents the copy.
func (r *Rotator) copyAndTruncate() error {
	info, err := os.Stat(r.cfg.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || info.Size() <= r.cfg.MaxSize {
		return err
	}
	errCopy := copyFile(r.cfg.Path, r.cfg.Path+".1")
	// A log that fills the disk does more harm than the loss of its old lines.
	errTruncate := os.Truncate(r.cfg.Path, 0)
	return errors.Join(errCopy, errTruncate)
}

func copyFile(from, to string) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return errors.Join(err, dst.Close())
}

const mode = 0o640

// Open opens a log for appending, and creates it if needed.
func Open(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, mode)
}

// Tail returns the last 32 KiB of a log, without surrounding white space. It serves to add detail to
// another error, so it returns "" if the log cannot be read.
func Tail(path string) string {
	const size = 32 << 10
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	_, _ = f.Seek(-size, io.SeekEnd) // fails if the log is shorter
	data, _ := io.ReadAll(io.LimitReader(f, size))
	return strings.TrimSpace(string(data))
}
