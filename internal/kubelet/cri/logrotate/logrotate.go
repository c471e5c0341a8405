// Package logrotate bounds the logs of running containers. It renames a log that has grown too
// large, makes the runtime reopen it, compresses older files and deletes the oldest.
//
// No line is lost: the runtime continues to write to the renamed file until it reopens the log, and a
// rotation that was interrupted between those steps is completed by the next check.
//
// Run checks the log sizes once per interval, using up to Policy.Workers goroutines that exit at
// the end of each check.
package logrotate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// runtime reopens a running container's log.
type runtime interface {
	ReopenLog(ctx context.Context, id string) error
}

// reader inspects logs by absolute path. It returns fs.ErrNotExist for a missing log.
type reader interface {
	LogSize(path string) (bytes int64, err error)
	// RotatedLogs returns the paths of a log's rotated files.
	RotatedLogs(path string) ([]string, error)
}

// writer changes rotated logs.
type writer interface {
	// RenameLog renames a log within its directory. It fails instead of overwriting a file.
	RenameLog(from, to string) error
	// CompressLog replaces path with path.gz, by way of path.gz.tmp.
	CompressLog(path string) error
	RemoveFile(path string) error
}

// Config configures a Rotator. All fields except Policy are required.
type Config struct {
	Policy  Policy // zero means DefaultPolicy
	Runtime runtime
	Reader  reader
	Writer  writer
	// Containers returns the running containers.
	Containers func() []observed.ContainerStatus
	Log        *slog.Logger
}

// A Rotator rotates logs.
type Rotator struct {
	cfg Config
	log *slog.Logger

	mu     sync.Mutex
	failed map[string]string // the last logged error by container ID; guarded by mu
}

// New returns a Rotator that does nothing until Run.
func New(cfg Config) *Rotator {
	if cfg.Policy == (Policy{}) {
		cfg.Policy = DefaultPolicy()
	}
	return &Rotator{cfg: cfg, log: cfg.Log, failed: map[string]string{}}
}

// Run checks the logs once per interval until ctx is done.
func (r *Rotator) Run(ctx context.Context) error {
	if r.cfg.Policy.MaxSize < 0 {
		<-ctx.Done()
		return nil
	}
	tick := notify.NewTicker(r.cfg.Policy.Interval)
	defer tick.Stop()
	for {
		r.checkAll(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// checkAll checks the log of every running container, at most Workers at a time.
func (r *Rotator) checkAll(ctx context.Context) {
	containers := r.cfg.Containers()
	r.forget(containers)
	next := make(chan observed.ContainerStatus)
	var workers sync.WaitGroup
	for range min(r.cfg.Policy.Workers, len(containers)) {
		workers.Go(func() {
			for c := range next {
				err := r.checkLog(ctx, c.ID, c.LogPath)
				r.logResult(ctx, c, err)
			}
		})
	}
	for _, c := range containers {
		if c.LogPath != "" {
			next <- c
		}
	}
	close(next)
	workers.Wait()
}

// checkLog rotates one log if it has grown too large.
func (r *Rotator) checkLog(ctx context.Context, id, path string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	size, err := r.cfg.Reader.LogSize(path)
	if errors.Is(err, fs.ErrNotExist) {
		// The log was renamed but not reopened.
		return r.cfg.Runtime.ReopenLog(ctx, id)
	}
	if err != nil || size < r.cfg.Policy.MaxSize {
		return err
	}
	return r.rotate(ctx, id, path)
}

func (r *Rotator) rotate(ctx context.Context, id, path string) error {
	rotated, err := r.cfg.Reader.RotatedLogs(path)
	if err != nil {
		return err
	}
	remove, compress := planCleanup(rotated, r.cfg.Policy.MaxFiles)
	for _, name := range remove {
		if err := r.cfg.Writer.RemoveFile(name); err != nil {
			return err
		}
	}

	for _, name := range compress {
		if err := r.cfg.Writer.CompressLog(name); err != nil {
			return fmt.Errorf("compress %s: %w", name, err)
		}
	}

	name := nextName(path, rotated, time.Now())
	if err := r.cfg.Writer.RenameLog(path, name); err != nil {
		return err
	}
	if err := r.cfg.Runtime.ReopenLog(ctx, id); err != nil {
		// Restore the name so that readers find the log while the runtime is unavailable. If the
		// runtime did create a new file, leave that one in place.
		if restoreErr := r.cfg.Writer.RenameLog(name, path); !errors.Is(restoreErr, fs.ErrExist) {
			err = errors.Join(err, restoreErr)
		}
		return err
	}
	r.log.Debug("log rotated", "container", id, "path", name)
	return nil
}

// logResult logs each distinct rotation error once, and the recovery from it.
func (r *Rotator) logResult(ctx context.Context, c observed.ContainerStatus, err error) {
	if ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	lastErr, failing := r.failed[c.ID]
	switch {
	case err == nil && failing:
		delete(r.failed, c.ID)
		r.log.Info("log rotation recovered", "container", c.ID, "path", c.LogPath)
	case err != nil && err.Error() != lastErr:
		r.failed[c.ID] = err.Error()
		r.log.Warn("cannot rotate log; will retry", "container", c.ID, "path", c.LogPath, "err", err)
	}
}

// forget drops the errors of containers that are not running.
func (r *Rotator) forget(running []observed.ContainerStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.failed) == 0 {
		return
	}
	old := r.failed
	r.failed = map[string]string{}
	for _, c := range running {
		if why, ok := old[c.ID]; ok {
			r.failed[c.ID] = why
		}
	}
}
