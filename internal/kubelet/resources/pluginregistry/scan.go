package pluginregistry

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// identity distinguishes a socket from its replacement. It includes the ctime because inode numbers
// are reused immediately.
type identity struct {
	dev, inode uint64
	changed    syscall.Timespec
}

// scan returns the sockets and directories in the tree at dir. It skips names that start with a dot
// and does not follow symlinks.
func scan(dir string) (sockets map[string]identity, dirs []string, err error) {
	sockets = map[string]identity{}
	dirs = []string{dir}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		switch {
		case strings.HasPrefix(entry.Name(), "."):
		case entry.IsDir():
			below, more, scanErr := scan(path)
			maps.Copy(sockets, below)
			dirs = append(dirs, more...)
			if !errors.Is(scanErr, fs.ErrNotExist) { // ignore concurrent removal
				err = errors.Join(err, scanErr)
			}
		case entry.Type() == fs.ModeSocket:
			var stat syscall.Stat_t
			if syscall.Lstat(path, &stat) == nil { // ignore concurrent removal
				sockets[path] = identity{stat.Dev, stat.Ino, stat.Ctim}
			}
		}
	}
	return sockets, dirs, err
}
