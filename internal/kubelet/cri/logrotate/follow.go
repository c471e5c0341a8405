package logrotate

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// A containerLog is the log of one running container.
type containerLog struct {
	id, name, path string
	due            notify.Signal // requests a check
	periodic       atomic.Bool   // the next check is the periodic one
	stop           context.CancelFunc
	compressing    atomic.Bool

	// Owned by follow.
	size      int64 // at the last check
	checkedAt time.Time
	rotatedAt time.Time
	lastErr   string

	flood flood // guarded by Rotator.mu
}

// follow checks a log whenever it is due, until ctx is done.
func (r *Rotator) follow(ctx context.Context, l *containerLog, writes *writeWatcher) {
	for ctx.Err() == nil {
		// The watch precedes the check, so that no write is missed.
		writes.notifyOnce(l.path, l.due)
		rate, err := r.check(ctx, l)
		r.logResult(ctx, l, err)

		if rate > 0 || err != nil {
			pause := r.cfg.Policy.pause(rate)
			if err != nil {
				pause = min(time.Second, r.cfg.Policy.Interval)
			}
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			}
		}
		select {
		case <-ctx.Done():
		case <-l.due:
		}
	}
}

// check rotates a log if it has grown too large. It returns the growth since the last check, in bytes a second.
func (r *Rotator) check(ctx context.Context, l *containerLog) (rate float64, err error) {
	size, err := r.cfg.Reader.LogSize(l.path)
	if errors.Is(err, fs.ErrNotExist) {
		// The log was renamed but not reopened.
		return 0, r.cfg.Runtime.ReopenLog(ctx, l.id)
	}
	if err != nil {
		return 0, err
	}

	now := time.Now()
	written := max(size-l.size, 0)
	rate = float64(written) / max(now.Sub(l.checkedAt), time.Millisecond).Seconds()
	if !l.checkedAt.IsZero() {
		r.mu.Lock()
		l.flood.add(written, r.cfg.Policy.limit(), now)
		r.mu.Unlock()
	}
	l.size, l.checkedAt = size, now

	// Between periodic checks, only a flood is rotated. "kubectl logs" reads just the current file, which should
	// have all the output of a short burst.
	periodic := l.periodic.Swap(false)
	if size < r.cfg.Policy.MaxSize || !periodic && size < r.cfg.Policy.limit()/2 {
		return rate, nil
	}
	return rate, r.rotate(ctx, l)
}

func (r *Rotator) rotate(ctx context.Context, l *containerLog) error {
	rotated, err := r.cfg.Reader.RotatedLogs(l.path)
	if err != nil {
		return err
	}
	remove, compress := planCleanup(rotated, r.cfg.Policy.MaxFiles)
	remove = append(remove, r.overLimit(l, rotated, remove)...)
	for _, name := range remove {
		if err := r.cfg.Writer.RemoveFile(name); err != nil {
			return err
		}
	}

	name := nextName(l.path, rotated, time.Now())
	if err := r.cfg.Writer.RenameLog(l.path, name); err != nil {
		return err
	}
	if err := r.cfg.Runtime.ReopenLog(ctx, l.id); err != nil {
		// Restore the name so that readers find the log while the runtime is unavailable. If the
		// runtime did create a new file, leave that one in place.
		if restoreErr := r.cfg.Writer.RenameLog(name, l.path); !errors.Is(restoreErr, fs.ErrExist) {
			err = errors.Join(err, restoreErr)
		}
		return err
	}
	r.cfg.Log.Debug("log rotated", "container", l.id, "path", name)

	// Compression is wasted on files that a flood is about to remove.
	calm := float64(l.size) <= maxCompressionRate*time.Since(l.rotatedAt).Seconds()
	if calm && l.compressing.CompareAndSwap(false, true) {
		r.tasks.Go(func() { r.compress(ctx, l, compress) })
	}
	l.size, l.rotatedAt = 0, time.Now()
	l.due.Notify() // the new file needs a watch
	return nil
}

// overLimit returns the oldest rotated files that must be removed as well, because a burst has made files
// larger than Policy.MaxSize.
func (r *Rotator) overLimit(l *containerLog, rotated, removed []string) (excess []string) {
	total := l.size
	for _, name := range slices.Backward(slices.Sorted(slices.Values(rotated))) {
		size, err := r.cfg.Reader.LogSize(name)
		if err != nil || slices.Contains(removed, name) {
			continue
		}
		total += size
		if total > r.cfg.Policy.limit() {
			excess = append(excess, name)
		}
	}
	return excess
}

// compress compresses rotated files. The next rotation does not wait for that, and may remove them meanwhile.
func (r *Rotator) compress(ctx context.Context, l *containerLog, names []string) {
	defer l.compressing.Store(false)
	select {
	case r.workers <- struct{}{}:
		defer func() { <-r.workers }()
	case <-ctx.Done():
		return
	}
	for _, name := range names {
		if err := r.cfg.Writer.CompressLog(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.cfg.Log.Warn("cannot compress log; will retry", "container", l.id, "path", name, "err", err)
		}
	}
}

// logResult logs each distinct rotation error once, and the recovery from it.
func (r *Rotator) logResult(ctx context.Context, l *containerLog, err error) {
	switch {
	case ctx.Err() != nil:
	case err == nil && l.lastErr != "":
		l.lastErr = ""
		r.cfg.Log.Info("log rotation recovered", "container", l.id, "path", l.path)
	case err != nil && err.Error() != l.lastErr:
		l.lastErr = err.Error()
		r.cfg.Log.Warn("cannot rotate log; will retry", "container", l.id, "path", l.path, "err", err)
	}
}
