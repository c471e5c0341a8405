package manifestdir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/fsnotify/fsnotify"
)

// A watch delivers file events for a set of directories. Without inotify, changes are still
// detected by replaced and by the periodic scan.
type watch struct {
	log      *slog.Logger
	begin    func() (*fsnotify.Watcher, error) // creates the watcher; tests replace it
	watcher  *fsnotify.Watcher                 // nil if not started or unavailable
	dirs     map[string]bool                   // watched directories; true if all entries matter
	lastScan scanResult                        // the latest scan
	warned   bool
}

func newWatch(log *slog.Logger) *watch {
	return &watch{log: log, begin: fsnotify.NewWatcher, dirs: map[string]bool{}}
}

func (w *watch) events() <-chan fsnotify.Event {
	if w.watcher == nil {
		return nil
	}
	return w.watcher.Events
}

func (w *watch) errors() <-chan error {
	if w.watcher == nil {
		return nil
	}
	return w.watcher.Errors
}

// update watches exactly the directories that a scan requests. It reports whether it added one.
func (w *watch) update(r scanResult) (added bool) {
	if w.watcher == nil {
		w.open()
	}
	for dir := range r.watch {
		if _, ok := w.dirs[dir]; !ok {
			added = true
			w.add(dir)
		}
	}
	for dir := range w.dirs {
		if _, ok := r.watch[dir]; !ok && w.watcher != nil {
			// The watch may have been removed with the directory.
			_ = w.watcher.Remove(dir)
		}
	}
	w.dirs = r.watch
	w.lastScan = r
	return added
}

// matters reports whether an event for path may change the next scan.
func (w *watch) matters(path string) bool {
	if w.dirs[filepath.Dir(path)] || w.dirs[path] {
		return true
	}
	_, ok := w.lastScan.paths[path]
	return ok
}

func (w *watch) open() {
	watcher, err := w.begin()
	if err != nil {
		w.warn(err)
		return
	}
	w.watcher = watcher
}

func (w *watch) add(dir string) {
	if w.watcher == nil {
		return
	}
	if err := w.watcher.Add(dir); err != nil && !errors.Is(err, os.ErrNotExist) {
		w.warn(err)
	}
}

// warn logs, once, that changes will be detected late.
func (w *watch) warn(err error) {
	if !w.warned {
		w.warned = true
		w.log.Warn("cannot watch for file events; changes are detected by the periodic scan", "err", err)
	}
}

// replaced reports whether a directory or symlink was replaced, or a directory's entries changed,
// since the last scan. inotify follows inodes rather than names and so misses replacements.
func (w *watch) replaced() bool {
	for path, was := range w.lastScan.paths {
		if lstatFingerprint(path) != was {
			return true
		}
	}
	for path, was := range w.lastScan.dirs {
		if info, err := os.Stat(path); err != nil || fingerprintOf(info) != was {
			return true
		}
	}
	return false
}

// close stops watching until the next update.
func (w *watch) close() {
	if w.watcher != nil {
		// Close fails only if the watcher is already closed.
		_ = w.watcher.Close()
		w.watcher = nil
	}
	w.dirs = nil
}
