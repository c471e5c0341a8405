package imagedir

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// extensions lists the archive types that are imported.
var extensions = []string{".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst"}

// unsupportedExtensions lists archive types that cannot be decompressed.
var unsupportedExtensions = []string{".tar.xz", ".tar.bz2", ".txz", ".tbz2", ".tar.lz4", ".zip"}

func hasExtension(name string, extensions []string) bool {
	for _, e := range extensions {
		if strings.HasSuffix(strings.ToLower(name), e) {
			return true
		}
	}
	return false
}

// scan updates the view of the directory. If the directory is unreadable, it only records that
// problem.
func (d *Dir) scan(now time.Time) {
	entries, err := os.ReadDir(d.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) && len(d.records) == 0 {
		err = nil // treat it as empty
	}

	d.setProblem("", err, "restore the directory or make it readable; imported images are retained")
	if err != nil {
		return
	}

	files := map[string]fileState{}
	lists := map[string]stamp{}
	for _, e := range entries {
		name := e.Name()
		if strings.HasPrefix(name, ".") {
			continue // a tool's temporary file, such as a copy in progress
		}
		info, err := os.Stat(filepath.Join(d.cfg.Dir, name)) // follows symlinks
		isRegular := err == nil && info.Mode().IsRegular()
		isSpecial := err == nil && !isRegular // a directory, a device or the like
		isArchive := hasExtension(name, extensions) || hasExtension(name, unsupportedExtensions)
		switch {
		case errors.Is(err, fs.ErrNotExist) && e.Type() != fs.ModeSymlink:
			// The file has just been removed.
		case isRegular && hasExtension(name, []string{listExtension}):
			lists[filepath.Join(d.cfg.Dir, name)] = stamp{info.Size(), info.ModTime()}
		case !isArchive || isSpecial:
			d.ignore(name)
		default:
			files[name] = d.observe(name, info, err, now)
		}
	}

	if d.cfg.Lists != nil {
		d.cfg.Lists.set(lists)
	}
	d.files = files
	d.markMissing(now)
	d.clearStaleProblems()
}

// observe returns the current state of a file, and records a problem if it can never be imported. info
// and err are the result of os.Stat.
func (d *Dir) observe(name string, info fs.FileInfo, err error, now time.Time) fileState {
	switch {
	case err != nil:
		d.setProblem(name, err, "remove or fix the link")
	case hasExtension(name, unsupportedExtensions):
		d.setProblem(name, errors.New("unsupported compression format"), "decompress it, or compress it with gzip or zstd")
	case d.cfg.Runtime == nil:
		d.setProblem(name, errors.New(d.cfg.Unused.Message), shellword.Remedyf("%s %s", d.cfg.Unused.Hint, filepath.Join(d.cfg.Dir, name)))
	default:
		s := fileState{stamp: stamp{info.Size(), info.ModTime()}, since: now}
		if old, ok := d.files[name]; ok && !old.unusable && old.same(s.stamp) {
			return old
		}
		return s
	}
	return fileState{unusable: true}
}

// ignore logs a file that is not an archive, once.
func (d *Dir) ignore(name string) {
	if !d.ignored[name] {
		d.ignored[name] = true
		d.log.Info("ignoring a file that is not an image archive", "file", name)
	}
}

// markMissing records which imported files have disappeared or returned.
func (d *Dir) markMissing(now time.Time) {
	for name, r := range d.records {
		_, present := d.files[name]
		switch {
		case present:
			r.missingSince = time.Time{}
		case r.missingSince.IsZero():
			r.missingSince = now
		}
		d.records[name] = r
	}
}

// clearStaleProblems clears the problems of files that are gone, or that match their imported
// version again.
func (d *Dir) clearStaleProblems() {
	for name := range d.problems {
		if name == "" {
			continue // the problem of the directory itself
		}
		s, present := d.files[name]
		r, known := d.records[name]
		isHealthy := !s.unusable && s.failures == 0
		matchesImport := known && isHealthy && r.same(s.stamp)
		if !present || matchesImport {
			d.setProblem(name, nil, "")
		}
	}
}

// A watch delivers file events for a directory. Without events, the periodic scan is the fallback.
type watch struct {
	open    func() (*fsnotify.Watcher, error)
	watcher *fsnotify.Watcher // nil if not open
	dir     fs.FileInfo       // the watched directory
	warned  bool
}

// follow watches the directory that is currently at path.
func (w *watch) follow(path string, log *slog.Logger) {
	info, err := os.Stat(path)
	if err != nil {
		return // the next scan reports a missing directory
	}
	if w.watcher != nil && os.SameFile(info, w.dir) {
		return // it is already watched
	}

	w.close()
	watcher, err := w.open()
	if err == nil {
		w.watcher = watcher
		w.dir = info
		err = watcher.Add(path)
	}
	if err != nil && !w.warned {
		w.warned = true
		log.Warn("cannot watch for image archives; falling back to periodic scans", "err", err)
	}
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

// debounce discards events for the given delay. It returns false if ctx is done first.
func (w *watch) debounce(ctx context.Context, delay time.Duration) bool {
	end := time.After(delay)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-end:
			return true
		case <-w.events():
		}
	}
}

func (w *watch) close() {
	if w.watcher != nil {
		// Close fails only if the watcher is already closed.
		_ = w.watcher.Close()
		w.watcher = nil
	}
}
