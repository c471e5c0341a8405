package server

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"syscall"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// serveSystemLogs handles /logs, which serves the host's log directory. Symlinks cannot escape it.
func (s *Server) serveSystemLogs(w http.ResponseWriter, r *http.Request) {
	root, err := os.OpenRoot(s.cfg.SystemLogs)
	if err != nil {
		s.log.Info("cannot open the system log directory", "err", err)
		http.Error(w, "cannot read the system logs", http.StatusInternalServerError)
		return
	}
	defer func() { _ = root.Close() }() // read-only
	if s.policy.LogQuery && isLogQuery(r.URL.Query()) {
		s.serveLogQuery(w, r, logFS{root})
		return
	}
	http.StripPrefix("/logs", http.FileServerFS(logFS{root})).ServeHTTP(w, r)
}

// logFS is an fs.FS that opens only regular files and directories inside its root, and never blocks
// in open.
type logFS struct{ root *os.Root }

// Open implements fs.FS.
func (l logFS) Open(name string) (fs.File, error) {
	if !fs.ValidPath(name) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	f, err := l.open(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		// A Root rejects absolute symlinks even if they point into it, as those in
		// /var/log/containers do.
		if target, ok := l.resolve(name); ok {
			f, err = l.open(target)
		}
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (l logFS) open(name string) (*os.File, error) {
	f, err := l.root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		err = &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	}
	if err != nil {
		_ = f.Close() // read-only
		return nil, err
	}
	return f, nil
}

// resolve returns the symlink-free path of name, if that is inside the root. The Root checks again
// when the path is opened.
func (l logFS) resolve(name string) (string, bool) {
	dir, err := filepath.EvalSymlinks(l.root.Name())
	if err != nil {
		return "", false
	}
	path, err := filepath.EvalSymlinks(filepath.Join(dir, name))
	if err != nil {
		return "", false
	}
	return fspath.Rel(path, dir)
}
