// Package logrotate bounds the logs of running containers. It renames a log that has grown too
// large, makes the runtime reopen it, compresses older files and deletes the oldest.
//
// No line is lost: the runtime continues to write to the renamed file until it reopens the log, and a
// rotation that was interrupted between those steps is completed by the next check.
//
// A log is checked once per interval, and soon after each write, so that a flood cannot outrun the rotation.
//
// Goroutines: Run starts one for each running container, one for each compression, and one that reads inotify
// events. It waits for all of them.
package logrotate

import (
	"context"
	"log/slog"
	"sync"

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

// Config configures a Rotator. Fields are required unless noted otherwise.
type Config struct {
	Policy  Policy // zero means DefaultPolicy
	Runtime runtime
	Reader  reader
	Writer  writer
	// Containers returns the running containers.
	Containers func() []observed.ContainerStatus
	// Changed is notified when Containers may have a new result. Optional.
	Changed notify.Signal
	// WatchWrites checks a log when it is written to. Without it, only the periodic check remains.
	WatchWrites bool
	Log         *slog.Logger
}

// A Rotator rotates logs.
type Rotator struct {
	cfg     Config
	workers chan struct{} // has an element for each running compression
	tasks   sync.WaitGroup

	mu   sync.Mutex
	logs map[string]*containerLog // by container ID; guarded by mu
}

// New returns a Rotator that does nothing until Run.
func New(cfg Config) *Rotator {
	if cfg.Policy == (Policy{}) {
		cfg.Policy = DefaultPolicy()
	}
	return &Rotator{cfg: cfg, workers: make(chan struct{}, cfg.Policy.Workers)}
}

// Run rotates logs until ctx is done.
func (r *Rotator) Run(ctx context.Context) error {
	if r.cfg.Policy.MaxSize < 0 {
		<-ctx.Done()
		return nil
	}

	var writes *writeWatcher
	if r.cfg.WatchWrites {
		var err error
		if writes, err = newWriteWatcher(); err != nil {
			r.cfg.Log.Warn("cannot watch logs; checking their sizes only periodically", "err", err)
		} else {
			var watching sync.WaitGroup
			watching.Go(writes.run)
			defer watching.Wait()
			defer writes.events.Close()
		}
	}
	defer r.tasks.Wait()

	tick := notify.NewTicker(r.cfg.Policy.Interval)
	defer tick.Stop()
	for {
		logs := r.followRunning(ctx, writes)
		select {
		case <-ctx.Done():
			return nil
		case <-r.cfg.Changed:
		case <-tick.C:
			for _, l := range logs {
				l.periodic.Store(true)
				l.due.Notify()
			}
		}
	}
}

// followRunning follows exactly the logs of the running containers, and returns them.
func (r *Rotator) followRunning(ctx context.Context, writes *writeWatcher) map[string]*containerLog {
	containers := r.cfg.Containers()
	r.mu.Lock()
	defer r.mu.Unlock()

	logs := make(map[string]*containerLog, len(containers))
	for _, c := range containers {
		if c.LogPath == "" {
			continue
		}
		l := r.logs[c.ID]
		if l == nil {
			followCtx, stop := context.WithCancel(ctx)
			l = &containerLog{id: c.ID, name: c.Name, path: c.LogPath, due: notify.NewSignal(), stop: stop}
			l.periodic.Store(true)
			r.tasks.Go(func() { r.follow(followCtx, l, writes) })
		}
		logs[c.ID] = l
	}

	for id, l := range r.logs {
		if logs[id] == nil {
			l.stop()
		}
	}
	r.logs = logs
	return logs
}
