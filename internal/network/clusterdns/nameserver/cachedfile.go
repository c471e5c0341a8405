package nameserver

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
)

// A cachedFile stores the parsed content of a file and reloads it on use if the
// file has changed. A stat per query costs less than an idle watcher, and works
// for a resolv.conf that is a symlink or a bind mount.
type cachedFile[T any] struct {
	fs    fs.FS
	name  string
	parse func([]byte) (T, error)
	log   *slog.Logger

	mu    sync.Mutex  // guards the fields below
	info  fs.FileInfo // identifies the version that was read last
	value T
}

// get returns the last valid content, or the zero value if there has been none.
func (c *cachedFile[T]) get() T {
	c.mu.Lock()
	defer c.mu.Unlock()
	info, err := fs.Stat(c.fs, c.name)
	if err != nil || c.isLoadedLocked(info) {
		return c.value
	}
	c.info = info
	if err := c.loadLocked(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Error("cannot reload file; keeping the previous content", "file", c.name, "err", err)
	}
	return c.value
}

// isLoadedLocked reports whether info describes the version of the file that was read last.
func (c *cachedFile[T]) isLoadedLocked(info fs.FileInfo) bool {
	if c.info == nil || !os.SameFile(info, c.info) {
		return false
	}
	return info.ModTime().Equal(c.info.ModTime()) && info.Size() == c.info.Size()
}

func (c *cachedFile[T]) loadLocked() error {
	data, err := fs.ReadFile(c.fs, c.name)
	if err != nil {
		return err
	}
	value, err := c.parse(data)
	if err == nil {
		c.value = value
	}
	return err
}
