package datacheck

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// containerLinks returns the symlinks that a container may have created on the paths of a loss. The owner runs a
// remedy as root, so a copy through such a link would read or replace any directory of the host.
func (s *volumeView) containerLinks(ctx context.Context, e change, l loss) ([]string, error) {
	writable := slices.Collect(maps.Values(s.dirs)) // Any pod of its namespace can mount a whole claim.
	for _, m := range rollout.MountsOf(slices.Concat(e.Before, e.After, e.Others)...) {
		if m.WritesData() {
			writable = append(writable, s.dirs.Resolve(m.Location))
		}
	}

	var names []string
	target := s.dirs.Resolve(l.target())
	for _, data := range []poddata.Location{s.dirs.Resolve(l.source()), target, target + partialSuffix} {
		name, isOnHost := data.HostPath()
		for ; isOnHost && name != path.Dir(name); name = path.Dir(name) {
			parent := poddata.HostPath(path.Dir(name))
			if slices.ContainsFunc(writable, func(dir poddata.Location) bool { return dir.Contains(parent) }) {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return nil, nil
	}

	return fscall.Do(ctx, &s.checker.dirReads, strings.Join(names, "\x00"), dirTimeout, func() ([]string, error) {
		return slices.DeleteFunc(names, func(name string) bool {
			info, err := os.Lstat(name)
			return err != nil || info.Mode().Type() != fs.ModeSymlink
		}), nil
	})
}
