package pluginregistry

import (
	"syscall"

	"github.com/fsnotify/fsnotify"
)

// WithoutInotify simulates a host that has no inotify instance left.
func WithoutInotify(c *Config) {
	c.newWatcher = func() (*fsnotify.Watcher, error) { return nil, syscall.EMFILE }
}
