package nodestate

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// ResolveVolumes returns the directories that the paths which pods can write lead to. A path with a symlink that a
// container could have created is returned as it is.
func ResolveVolumes(writable []string) ([]string, error) {
	if len(writable) == 0 {
		return nil, nil
	}
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return nil, err
	}
	table := mounttable.NewTable(mounts)
	targets := make([]string, len(writable))
	links := make([][]string, len(writable))
	for i, path := range writable {
		targets[i] = table.FollowLinks(path, func(link string) { links[i] = append(links[i], link) })
	}

	isInVolume := func(link string) bool {
		return slices.ContainsFunc(targets, func(dir string) bool { return fspath.Below(link, dir) })
	}
	resolved := slices.Clone(writable)
	for i, target := range targets {
		if !slices.ContainsFunc(links[i], isInVolume) {
			resolved[i] = target
		}
	}
	return resolved, nil
}
