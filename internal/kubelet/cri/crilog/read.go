package crilog

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/fsnotify/fsnotify"
)

// stampFormat is the format of output timestamps. Its fixed width lets lines be sorted and cut.
const stampFormat = "2006-01-02T15:04:05.000000000Z07:00"

// checkPeriod is how often a follower polls without a file event, to notice a container that exited
// silently. A follower is a Read that waits for new entries; see Options.Running.
const checkPeriod = time.Second

// settleTime is how long a follower continues to read a file after it was replaced. A runtime creates
// the new file before it has finished writing to the old one.
const settleTime = 500 * time.Millisecond

// maxWatchers is how many followers use inotify; the others poll. All processes of root share
// fs.inotify.max_user_instances, which is often 128, and the runtime needs instances for containers.
const maxWatchers = 16

// watcherSlots has an element for each watcher of this process.
var watcherSlots = make(chan struct{}, maxWatchers)

// newWatcher returns a watcher and the function that closes it, or nil if none is available.
func newWatcher() (_ *fsnotify.Watcher, release func()) {
	select {
	case watcherSlots <- struct{}{}:
	default:
		return nil, nil
	}
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		<-watcherSlots
		return nil, nil
	}
	return watcher, func() {
		_ = watcher.Close() // nothing was written
		<-watcherSlots
	}
}

// Options selects the part of a log to read and its destination.
type Options struct {
	// Open opens the log file; following calls it again after a rotation.
	Open func() (*os.File, error)
	// Stdout and Stderr receive the text of their stream, with newlines. A nil writer drops the
	// stream.
	Stdout, Stderr io.Writer
	// Flush, if not nil, is called when the output so far should reach the client.
	Flush func()
	// OnMalformed, if not nil, is called for each malformed line. Such lines are skipped.
	OnMalformed func(error)

	Tail       *int64    // number of lines from the end; nil means all
	Limit      *int64    // total bytes to write; nil means unlimited
	Since      time.Time // skip entries before this time
	Timestamps bool      // prefix each line with its time

	// Running enables following. It reports whether the container may still write; once it returns
	// false, Read drains the log and returns.
	Running func() bool
	// Wake, if not nil, makes a follower call Running immediately. Otherwise it does so once a
	// second and when the file changes.
	Wake <-chan struct{}
}

// Read copies a log as opts describes. It returns at the end of the log, at the limit, or with
// ctx's error.
func Read(ctx context.Context, opts Options) error {
	r := &reader{Options: opts, bytesLeft: -1, midLine: map[Stream]bool{}}
	if opts.Limit != nil {
		r.bytesLeft = *opts.Limit
	}
	if err := r.start(); err != nil {
		return err
	}
	defer func() { _ = r.file.Close() }() // read-only
	err := r.run(ctx)
	if errors.Is(err, errLimit) {
		err = nil
	}
	if opts.Flush != nil {
		opts.Flush()
	}
	return err
}

// errLimit stops a read that has reached Options.Limit.
var errLimit = errors.New("limit reached")

// A reader is the state of one call of Read.
type reader struct {
	Options
	file       *os.File
	offset     int64 // read position in file
	buf        *bufio.Reader
	unfinished []byte          // an entry that is not completely written yet
	bytesLeft  int64           // remaining byte budget; negative means unlimited
	midLine    map[Stream]bool // streams in the middle of a line

	replacedAt time.Time // when file was first seen to be replaced; zero if it was not
}

// start opens the file and seeks to the first requested line.
func (r *reader) start() error {
	file, err := r.Open()
	if err != nil {
		return err
	}
	if r.Tail != nil {
		info, err := file.Stat()
		if err == nil {
			r.offset, err = tailStart(file, info.Size(), *r.Tail)
		}
		if err == nil {
			_, err = file.Seek(r.offset, io.SeekStart)
		}
		if err != nil {
			return errors.Join(fmt.Errorf("find the last lines: %w", err), file.Close())
		}
	}
	r.file = file
	r.buf = bufio.NewReaderSize(file, 64<<10)
	return nil
}

// run copies the log to its end and, if Options.Running is set, follows it until the container exits.
func (r *reader) run(ctx context.Context) error {
	if r.Limit != nil && *r.Limit <= 0 {
		return nil
	}
	if r.Running == nil {
		if err := r.drain(ctx); err != nil {
			return err
		}
		return r.emit(r.unfinished) // a last line that the runtime was still writing
	}

	// Without a watch, the periodic check picks up new entries.
	var changed chan fsnotify.Event
	var failed chan error
	if watcher, release := newWatcher(); watcher != nil {
		defer release()
		if err := watcher.Add(filepath.Dir(r.file.Name())); err == nil {
			changed = watcher.Events
			failed = watcher.Errors
		}
	}
	tick := time.NewTicker(checkPeriod)
	defer tick.Stop()
	maybeRotated := true
	for {
		running := r.Running() // check before draining, so that the container's last output is read
		if err := r.drain(ctx); err != nil {
			return err
		}
		if maybeRotated || !running {
			rotated, err := r.reopen(ctx, running)
			if err != nil {
				return err
			}
			if rotated {
				continue
			}
		}
		if !running {
			return r.emit(r.unfinished)
		}
		if r.Flush != nil {
			r.Flush()
		}
		var settled <-chan time.Time
		if !r.replacedAt.IsZero() {
			settled = time.After(time.Until(r.replacedAt.Add(settleTime)))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			maybeRotated = true
		case <-settled:
			maybeRotated = true
		case <-r.Wake:
		case event := <-changed:
			maybeRotated = event.Op != fsnotify.Write
		case err := <-failed:
			if !errors.Is(err, fsnotify.ErrEventOverflow) {
				return fmt.Errorf("watch the log: %w", err)
			}
		}
	}
}

// drain writes all complete entries up to the end of the file.
func (r *reader) drain(ctx context.Context) error {
	for ctx.Err() == nil {
		part, err := r.buf.ReadSlice('\n')
		r.offset += int64(len(part))
		if err == nil && len(r.unfinished) == 0 {
			if err := r.emit(part); err != nil {
				return err
			}
			continue
		}
		r.unfinished = append(r.unfinished, part...)
		switch {
		case err == nil:
			line := r.unfinished
			r.unfinished = nil
			if err := r.emit(line); err != nil {
				return err
			}
		case errors.Is(err, bufio.ErrBufferFull):
			// The entry is longer than the buffer, and the next read continues it.
		case errors.Is(err, io.EOF):
			return nil
		default:
			return err
		}
	}
	return ctx.Err()
}

// reopen handles rotation and reports whether there is a new position to read from. While the
// container runs, it switches to a replacement file only after settleTime. It drains the old file
// first, because the runtime writes to it until it has switched.
func (r *reader) reopen(ctx context.Context, running bool) (bool, error) {
	current, err := r.file.Stat()
	if err != nil {
		return false, err
	}
	next, err := r.Open()
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // between a rename and the runtime's reopening
	} else if err != nil {
		return false, err
	}

	latest, err := next.Stat()
	if err != nil {
		return false, errors.Join(err, next.Close())
	}
	if os.SameFile(current, latest) {
		r.replacedAt = time.Time{} // a failed rotation was rolled back
		truncated := current.Size() < r.offset
		if truncated {
			if _, err := r.file.Seek(0, io.SeekStart); err != nil {
				return false, errors.Join(err, next.Close())
			}
			r.offset = 0
			r.unfinished = nil
			r.buf.Reset(r.file)
		}
		return truncated, next.Close()
	}

	if r.replacedAt.IsZero() {
		r.replacedAt = time.Now()
	}
	if running && time.Since(r.replacedAt) < settleTime {
		return false, next.Close()
	}
	if err := r.drain(ctx); err != nil {
		return false, errors.Join(err, next.Close())
	}
	if err := r.emit(r.unfinished); err != nil {
		return false, errors.Join(err, next.Close()) // Read closes r.file
	}

	if err := r.file.Close(); err != nil {
		return false, errors.Join(err, next.Close())
	}
	r.file = next
	r.offset = 0
	r.unfinished = nil
	r.replacedAt = time.Time{}
	r.buf.Reset(next)
	return true, nil
}

// emit writes one line of the file if the options select it.
func (r *reader) emit(line []byte) error {
	if len(bytes.TrimSpace(line)) == 0 {
		return nil
	}
	entry, err := Parse(line)
	if err != nil {
		if r.OnMalformed != nil {
			r.OnMalformed(err)
		}
		return nil
	}

	startsLine := !r.midLine[entry.Stream]
	r.midLine[entry.Stream] = entry.Partial
	out := r.Stdout
	if entry.Stream == Stderr {
		out = r.Stderr
	}
	if out == nil || entry.Time.Before(r.Since) {
		return nil
	}
	if r.Timestamps && startsLine {
		if err := r.write(out, entry.Time.AppendFormat(nil, stampFormat+" ")); err != nil {
			return err
		}
	}

	if err := r.write(out, entry.Text); err != nil {
		return err
	}
	if !entry.Partial {
		return r.write(out, []byte{'\n'})
	}
	return nil
}

// write writes as much of text as Options.Limit allows, and returns errLimit once the limit is reached.
func (r *reader) write(out io.Writer, text []byte) error {
	if r.bytesLeft >= 0 && int64(len(text)) > r.bytesLeft {
		text = text[:r.bytesLeft]
	}
	n, err := out.Write(text)
	if err != nil {
		return err
	}
	if r.bytesLeft >= 0 {
		r.bytesLeft -= int64(n)
		if r.bytesLeft == 0 {
			return errLimit
		}
	}
	return nil
}
