package datacheck

import (
	"context"
	"io/fs"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// wasTouched reports whether anything in a volume has changed since a time. Every kind of copy changes a ctime. A
// volume that is not on the host counts as touched, and one that cannot be read in time does not.
func (s *volumeView) wasTouched(ctx context.Context, l poddata.Location, since time.Time) bool {
	dir, isOnHost := s.dirs.Resolve(l).HostPath()
	if !isOnHost {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, dirTimeout)
	defer cancel()
	// The walk has its own key, because a large directory is no dead mount.
	touched, err := fscall.Do(ctx, &s.checker.dirReads, dir+"/...", dirTimeout, func() (bool, error) {
		return hasChangeSince(ctx, dir, since), nil
	})
	return err == nil && touched
}

func hasChangeSince(ctx context.Context, dir string, since time.Time) (found bool) {
	root, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return false
	}
	_ = filepath.WalkDir(root, func(name string, _ fs.DirEntry, _ error) error { // An unreadable entry shows no change.
		var stat unix.Stat_t
		// Some filesystems store only seconds.
		if found = unix.Lstat(name, &stat) == nil && !time.Unix(stat.Ctim.Unix()).Before(since.Truncate(time.Second)); found {
			return fs.SkipAll
		}
		return ctx.Err()
	})
	return found
}
