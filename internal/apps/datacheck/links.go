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
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// The owner runs a remedy as root, so a copy through a container's symlink would read or replace any directory of the
// host. A remedy has no commands if such a link exists. The container runs until the owner pastes the commands, so
// they repeat that check.

// exposedPaths returns the paths of a loss, and their ancestors, that a container can replace with a symlink.
func (s *volumeView) exposedPaths(e change, l loss) []string {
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
			isExposed := slices.ContainsFunc(writable, func(dir poddata.Location) bool { return dir.Contains(parent) })
			if isExposed && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// linksAmong returns the paths that are symlinks now.
func (s *volumeView) linksAmong(ctx context.Context, names []string) ([]string, error) {
	if len(names) == 0 {
		return nil, nil
	}

	return fscall.Do(ctx, &s.checker.dirReads, strings.Join(names, "\x00"), dirTimeout, func() ([]string, error) {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			info, err := os.Lstat(name)
			return err != nil || info.Mode().Type() != fs.ModeSymlink
		}), nil
	})
}

// unlessLinks returns commands that do nothing if one of the paths is a symlink when they run. They are one line,
// because a shell runs the next pasted line after a failure too.
func unlessLinks(names []string, commands ...shellword.Line) []shellword.Line {
	if len(names) == 0 {
		return commands
	}
	isNoLink := func(name string) shellword.Line { return shellword.Command("test").Flag("! -L", name) }
	line := isNoLink(names[0])
	for _, name := range names[1:] {
		line = line.And(isNoLink(name))
	}
	for _, command := range commands {
		line = line.And(command)
	}
	return []shellword.Line{line}
}
