package manifestdir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Used returns the sorted absolute paths on which the documents of cfg.Dir depend: its manifests, valid or not, and
// the inputs of its kustomizations and charts. What cannot be read counts too, because it may have manifests. The
// paths may lead through symlinks.
func Used(cfg ReadConfig) ([]string, error) {
	s := cfg.newScanner()
	r, err := cfg.read(&s)
	if err != nil && !r.absent {
		return nil, err
	}
	var paths []string
	for name, f := range r.files {
		isManifest := len(f.documents) > 0 || len(f.outline.Kinds) > 0
		isUnreadable := slices.ContainsFunc(f.problems, func(p manifest.Problem) bool { return p.Reason == manifest.ReasonUnreadable })
		isTooDeep := strings.Count(name, "/") >= maxDepth
		if isManifest && !f.foreign || isUnreadable && !isTooDeep {
			paths = append(paths, filepath.Join(cfg.Dir, name))
		}
	}
	for path := range r.inputs {
		if !filepath.IsAbs(path) {
			path = filepath.Join(cfg.Dir, path)
		}
		paths = append(paths, path)
	}
	slices.Sort(paths)
	return slices.DeleteFunc(slices.Compact(paths), leadsNowhere), nil
}

// leadsNowhere reports whether a path is known to name no file, like a dangling symlink.
func leadsNowhere(path string) bool {
	_, err := os.Stat(path)
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.ENOENT, syscall.ENOTDIR, syscall.ELOOP, syscall.ENAMETOOLONG}, errno)
}
