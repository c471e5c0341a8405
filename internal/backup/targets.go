package backup

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// coverageOf returns what a scheduled backup of the node covers.
func (a access) coverageOf(objects claimdata.Objects, hostVolumes []hostvolume.Volume) coverage.Coverage {
	return coverage.Survey(coverage.Node{
		Objects:     objects,
		HostVolumes: hostVolumes,
		HostPaths:   a.config.Backups.HostPaths,
		RootDir:     a.in.Root,
		Host:        claimdata.Host{},
	})
}

// groupVolumes returns the volumes in groups, so that each list of related names is within one group.
func groupVolumes(volumes []*claimdata.Volume, related [][]string) (groups [][]*claimdata.Volume) {
	for _, v := range volumes {
		groups = append(groups, []*claimdata.Volume{v})
	}
	for _, names := range related {
		var joined []*claimdata.Volume
		groups = slices.DeleteFunc(groups, func(group []*claimdata.Volume) bool {
			if !slices.ContainsFunc(group, func(v *claimdata.Volume) bool { return slices.Contains(names, v.Claim) }) {
				return false
			}
			joined = append(joined, group...)
			return true
		})
		if len(joined) > 0 {
			groups = append(groups, joined)
		}
	}
	return groups
}
