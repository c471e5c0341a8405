package nodeconfig

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// BackupModes returns the ways to back a volume up, the strictest first.
func BackupModes() []string {
	return []string{wellknown.BackupFrozen, wellknown.BackupConsistent, wellknown.BackupLive, wellknown.BackupExclude}
}

// PathModes has one of the [BackupModes] for each of some absolute paths. With {/data: exclude, /data/photos: live},
// backups have /data/photos/2026, and not /data/films.
type PathModes map[string]string

// Of returns the longest listed path that contains path, and its mode. Both are "" if there is none. It compares
// only names, and follows no symlink.
func (m PathModes) Of(path string) (listed, mode string) {
	for dir := range m {
		if fspath.Within(path, dir) && len(dir) > len(listed) {
			listed = dir
		}
	}
	return listed, m[listed]
}

// Excludes reports whether the mode of a path is exclude.
func (m PathModes) Excludes(path string) bool {
	_, mode := m.Of(path)
	return mode == wellknown.BackupExclude
}

func (m PathModes) check() error {
	const field = "backups.paths"
	var errs []error
	for _, path := range slices.Sorted(maps.Keys(m)) {
		switch {
		case !isCanonicalPath(path):
			errs = append(errs, fielderror.Errorf(field, "%q: "+wantCanonicalPath, path))
		case strings.ContainsAny(path, "*?"):
			errs = append(errs, fielderror.Errorf(field, "%q: want a path without wildcards; a mode covers everything below its path", path))
		case !slices.Contains(BackupModes(), m[path]):
			errs = append(errs, fielderror.Errorf(field, "%q has the mode %q: want one of %s", path, m[path], strings.Join(BackupModes(), ", ")))
		}
	}
	return errors.Join(errs...)
}

const wantCanonicalPath = "want an absolute path below /, without a slash at its end"

func isCanonicalPath(path string) bool {
	return filepath.IsAbs(path) && path == filepath.Clean(path) && path != "/"
}
